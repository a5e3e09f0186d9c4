#!/bin/sh
# APScheduler 3.11.2: a daily job at midnight is left out on the day after the clocks go forward.
#
# New York skipped 2:00 to 3:00 on 10 March 2024, so one would guess that a job at 0:00 is safe. But 11 March has no
# run. A job at 1:00 has all its runs.
# spec/system/modules/schedules_spec.lua has this case.
#
# Seen, from CronTrigger.get_next_fire_time, which is called a second after each run:
#     0 0 * * *: 09 00:00, 10 00:00, 12 00:00, 13 00:00
#     0 1 * * *: 09 01:00, 10 01:00, 11 01:00, 12 01:00
#
# Needs micromamba. All is in a temporary folder. Exits 0 while it is so.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
micromamba create -qy -p "$folder/python" -c conda-forge apscheduler=3.11.2
"$folder/python/bin/python" - <<'PYTHON'
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo
from apscheduler.triggers.cron import CronTrigger

zone = ZoneInfo("America/New_York")
for line, days in [("0 0 * * *", [9, 10, 12, 13]), ("0 1 * * *", [9, 10, 11, 12])]:
    trigger, runs = CronTrigger.from_crontab(line, zone), [None]
    now = datetime(2024, 3, 8, 12, tzinfo=zone)
    for _ in days:
        runs.append(trigger.get_next_fire_time(runs[-1], now))
        now = runs[-1] + timedelta(seconds=1)
    print(f"{line}:", ", ".join(f"{run:%d %H:%M}" for run in runs[1:]))
    assert [run.day for run in runs[1:]] == days
PYTHON
