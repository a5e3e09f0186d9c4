#!/bin/sh
# croniter 1.3.5 (Debian 12): with a zone from zoneinfo, a daily job at noon runs twice on the day of a clock change.
#
# New York skipped 2:00 to 3:00 on 10 March 2024, which is far from noon. Yet "0 12 * * *" also yields 11:00 on that
# day. With the same zone from pytz, the times are right. spec/system/modules/schedules_spec.lua has this case.
#
# Seen, from four calls of get_next:
#     zoneinfo: 09 12:00, 10 11:00, 10 12:00, 11 12:00
#     pytz: 09 12:00, 10 12:00, 11 12:00, 12 12:00
#
# Needs Debian's mirrors, Python 3.9 or later, and tzdata. Installs nothing; all is in a temporary folder.
# Exits 0 while it is so.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

apt-get -qq -o APT::Sandbox::User=root download python3-croniter=1.3.5-3 python3-dateutil python3-six python3-tz
for package in ./*.deb; do dpkg-deb -x "$package" .; done
PYTHONPATH=usr/lib/python3/dist-packages python3 - <<'PYTHON' | tee out
from datetime import datetime
from zoneinfo import ZoneInfo
import pytz
from croniter import croniter

for name, start in [
    ("zoneinfo", datetime(2024, 3, 9, 6, tzinfo=ZoneInfo("America/New_York"))),
    ("pytz", pytz.timezone("America/New_York").localize(datetime(2024, 3, 9, 6))),
]:
    times = croniter("0 12 * * *", start)
    runs = ", ".join(f"{times.get_next(datetime):%d %H:%M}" for _ in range(4))
    print(f"{name}: {runs}")
PYTHON
grep -qx 'zoneinfo: 09 12:00, 10 11:00, 10 12:00, 11 12:00' out
grep -qx 'pytz: 09 12:00, 10 12:00, 11 12:00, 12 12:00' out
