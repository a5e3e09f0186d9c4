-- The work of ledger.lua in Postgres.
CREATE TABLE accounts (id bigint PRIMARY KEY, owner text NOT NULL, currency text NOT NULL,
  debits bigint NOT NULL, credits bigint NOT NULL, overdraft bigint NOT NULL,
  opened timestamptz NOT NULL) WITH (fillfactor = 70);
CREATE TABLE transfers (id bigint PRIMARY KEY, source bigint NOT NULL, target bigint NOT NULL,
  cents bigint NOT NULL, currency text NOT NULL, time timestamptz NOT NULL);
CREATE INDEX ON transfers (source);
CREATE INDEX ON transfers (target);
CREATE INDEX ON transfers (time);

CREATE FUNCTION open(count int, amount int) RETURNS void LANGUAGE sql AS $$
  INSERT INTO accounts SELECT n, 'customer ' || n, 'EUR', 0, 0, amount, now() FROM generate_series(1, count) n;
  ANALYZE accounts;
$$;

CREATE FUNCTION post(ids bigint[], sources bigint[], targets bigint[], amounts bigint[],
  OUT outcomes text[]) LANGUAGE plpgsql AS $$
DECLARE
  unit text;
BEGIN
  FOR i IN 1 .. cardinality(ids) LOOP
    -- One statement makes all checks, which is cheaper than reading both accounts first.
    UPDATE accounts payer SET debits = payer.debits + amounts[i] FROM accounts payee
      WHERE payer.id = sources[i] AND payee.id = targets[i] AND payer.id <> payee.id
        AND payer.currency = payee.currency
        AND payer.debits + amounts[i] <= payer.credits + payer.overdraft
      RETURNING payer.currency INTO unit;
    outcomes[i] := CASE WHEN FOUND THEN 'ok' ELSE 'rejected' END;
    CONTINUE WHEN NOT FOUND;

    UPDATE accounts SET credits = credits + amounts[i] WHERE id = targets[i];
    INSERT INTO transfers VALUES (ids[i], sources[i], targets[i], amounts[i], unit, now());
  END LOOP;
END $$;

CREATE FUNCTION balances() RETURNS int[] LANGUAGE sql AS $$
  SELECT array_agg((overdraft + credits - debits)::int ORDER BY id) FROM accounts
$$;
