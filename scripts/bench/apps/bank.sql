-- The work of bank.lua in Postgres. The free space in the pages lets updates skip the index.
CREATE TABLE accounts (id int PRIMARY KEY, cents int NOT NULL CHECK (cents >= 0)) WITH (fillfactor = 70);
CREATE TABLE items (key text PRIMARY KEY, value text NOT NULL);
-- The values are random, so an attempt to compress them would be wasted.
ALTER TABLE items ALTER value SET STORAGE EXTERNAL;

CREATE FUNCTION open(count int, amount int) RETURNS void LANGUAGE sql AS $$
  INSERT INTO accounts SELECT generate_series(1, count), amount;
  ANALYZE accounts;
$$;

CREATE FUNCTION transfer(source int, target int, amount int, OUT rest int) LANGUAGE plpgsql AS $$
BEGIN
  UPDATE accounts SET cents = cents - amount WHERE id = source RETURNING cents INTO STRICT rest;
  UPDATE accounts SET cents = cents + amount WHERE id = target;
END $$;

CREATE FUNCTION balances() RETURNS int[] LANGUAGE sql AS $$
  SELECT array_agg(cents ORDER BY id) FROM accounts
$$;
