-- SELECTs on the tables of tables.lua, with the seed 1, that some release of SQLite gets wrong by
-- itself. Each is { claim, statement, plain }. The oracle runs `plain`, or else the statement.
local LIST = require("support.workloads.selects.tables").LIST

return {
  {
    "an OR finds the rows of an IN on the second column of a key",
    "SELECT team, doc FROM grants WHERE team = 9 OR (team = 3 AND doc IN (10, 20))",
  },
  {
    "an IN on the second column of a key obeys a limit on the third",
    "SELECT doc, level FROM grants WHERE team = 7 AND doc IN (15, 40) AND level <= 1",
  },
  {
    "count(DISTINCT) sees the rows that pass its FILTER",
    "SELECT count(DISTINCT customer) FILTER (WHERE id > 80) FROM orders",
  },
  {
    "DISTINCT keeps the NULL that is sorted last",
    "SELECT DISTINCT level FROM orders ORDER BY level NULLS LAST",
  },
  {
    "DISTINCT adds no row to a LEFT JOIN without a match",
    [[SELECT DISTINCT t.team, o.level FROM teams t LEFT JOIN orders o ON o.level > t.team
      WHERE t.team = 6]],
  },
  {
    "an unused LEFT JOIN leaves the order as it is",
    [[SELECT o.id FROM teams t LEFT JOIN teams u ON u.team = t.level
      JOIN orders o ON o.customer = t.team WHERE t.team = 3 ORDER BY o.id DESC LIMIT 1]],
  },
  {
    "a LEFT JOIN keeps a subquery's total after a row without a match",
    [[SELECT t.team, s.total FROM teams t LEFT JOIN
      (SELECT team, (SELECT count(*) FROM orders) AS total FROM teams) s ON s.team = t.team % 2]],
  },
  {
    "a RIGHT JOIN matches the items of json_each",
    "SELECT t.team, j.value FROM teams t RIGHT JOIN " .. LIST .. " j ON t.team = j.value",
    "SELECT t.team, j.value FROM list j LEFT JOIN teams t ON t.team = j.value",
  },
  {
    "a RIGHT JOIN matches the items of a json_each without an alias",
    "SELECT team, json_each.value FROM teams RIGHT OUTER JOIN " .. LIST .. " ON team = value",
    "SELECT team, value FROM list LEFT JOIN teams ON team = value",
  },
  {
    "a filter on a UNION ALL with a FULL JOIN applies to the joined rows",
    [[SELECT a FROM (SELECT t.team AS a FROM teams t JOIN orders o ON o.id = t.team WHERE o.id < 3
      UNION ALL SELECT u.team FROM teams t FULL JOIN teams u ON u.team = t.team + 3)
      WHERE a IS NULL OR a > 1]],
  },
  {
    "a join of VALUES and a UNION ALL has all pairs",
    [[SELECT u.team, v.column1 FROM (VALUES (1), (2), (3)) v,
      (SELECT team FROM teams UNION ALL SELECT level FROM teams) u ORDER BY 1, 2]],
  },
  {
    "USING matches no NULL with the key of a missing row",
    [[SELECT o.id, c.customer FROM orders o LEFT JOIN teams t ON t.team = o.id
      LEFT JOIN customers c USING (team)]],
  },
  {
    "USING matches no NULL with a key before a RIGHT JOIN",
    [[SELECT o.id, c.customer FROM teams RIGHT JOIN orders o ON teams.team = o.id
      JOIN customers c USING (team)]],
  },
  {
    "USING matches no NULL after a LEFT JOIN in a statement that also has a RIGHT JOIN",
    [[SELECT count(*) FROM (SELECT b.team FROM teams a RIGHT JOIN teams b USING (team)) t
      LEFT JOIN customers c ON c.team = t.team + 5 CROSS JOIN teams USING (name)]],
  },
  {
    "min obeys its FILTER in a sliding window",
    [[SELECT team, min(team) FILTER (WHERE team % 2)
      OVER (ORDER BY team ROWS BETWEEN 2 PRECEDING AND 1 FOLLOWING) FROM teams]],
  },
  {
    "group_concat keeps empty strings in a sliding window",
    [[SELECT team, group_concat(iif(team % 3, '', 'x'), '-')
      OVER (ORDER BY team ROWS 1 PRECEDING) FROM teams]],
  },
  {
    "a row IN a subquery finds the newest order of each customer",
    [[SELECT id FROM orders
      WHERE (customer, id) IN (SELECT customer, max(id) FROM orders GROUP BY customer)]],
  },
  {
    "a row with a NULL is IN no subquery",
    "SELECT team, doc FROM grants WHERE (doc, status) IN (SELECT doc, status FROM grants)",
  },
  {
    "a row IN a table of WITH finds its rows",
    [[WITH last AS (SELECT customer, max(id) FROM orders GROUP BY customer)
      SELECT id FROM orders WHERE (customer, id) IN last]],
  },
  {
    "IN reads all rows of a subquery in doubled parentheses",
    "SELECT team FROM teams WHERE team IN ((SELECT level FROM orders))",
    "SELECT team FROM teams WHERE team IN (SELECT level FROM orders)",
  },
  {
    "IN compares with the collation of its subquery",
    "SELECT customer FROM customers WHERE name IN (SELECT name COLLATE ignore_case FROM teams)",
  },
  {
    "an OR of two comparisons of one column keeps their collation",
    [[SELECT customer FROM customers
      WHERE name = 'ann' COLLATE ignore_case OR name = 'bob' COLLATE ignore_case]],
  },
  {
    "a comparison with a collation is not applied to a joined column",
    [[SELECT c.customer, o.id FROM customers c CROSS JOIN orders o
      WHERE c.name = o.name AND o.name COLLATE ignore_case = 'ann']],
  },
  {
    "min tells apart the texts that an IN with a collation finds",
    "SELECT min(name), 1 FROM orders WHERE name COLLATE ignore_case IN ('ann', 'bob')",
  },
  {
    "a scalar subquery with DISTINCT is NULL if OFFSET skips all rows",
    "SELECT (SELECT DISTINCT customer FROM orders ORDER BY customer DESC LIMIT 1 OFFSET 9)",
    "SELECT NULL",
  },
  {
    "EXISTS counts the DISTINCT rows for an OFFSET",
    "SELECT EXISTS (SELECT DISTINCT status FROM orders LIMIT 3, 1)",
    "SELECT 0",
  },
  {
    "the alternatives of an OR each evaluate a subquery's column",
    [[SELECT doc FROM (SELECT team, doc, customer, (SELECT team FROM teams WHERE team = g.team) AS v
      FROM grants g) WHERE (customer = 99 OR team = 2) AND (v = 2 OR v = 3)]],
  },
  {
    "the alternatives of an OR each evaluate a subquery with a collation",
    [[SELECT t.team, o.id FROM teams t LEFT JOIN orders o ON (o.level = 9 OR o.id = 2)
      AND t.name <= (SELECT name FROM teams WHERE team = o.id) COLLATE ignore_case]],
  },
  {
    "an OR before a RIGHT JOIN adds no row without a match",
    [[SELECT v.team FROM teams t JOIN teams u ON u.team >= 3 OR u.team <= 0
      RIGHT JOIN teams v ON 1 WHERE t.team IS NULL]],
  },
  {
    "a row is IN a table whose index has the columns in another order",
    "SELECT team FROM teams WHERE (team * 10, 'done') IN (SELECT doc, status FROM grants)",
  },
  {
    "json_set applies a change to the result of the earlier ones",
    [[SELECT hex(json_set('{"a":[1]}', '$.a[1]', 2, '$.a[0]', 3, '$.b', json('{}'), '$.b.c', 4))]],
    [[SELECT hex('{"a":[3,2],"b":{"c":4}}')]],
  },
  {
    "json_group_object omits a NULL key",
    "SELECT hex(json_group_object(nullif(team, 2), 0)) FROM teams WHERE team < 4",
    [[SELECT hex('{"1":0,"3":0}')]],
  },
  {
    "json_group_object with a FILTER omits a NULL key",
    "SELECT hex(json_group_object(nullif(team, 2), 0) FILTER (WHERE team = 1 OR team = 2)) "
      .. "FROM teams",
    [[SELECT hex('{"1":0}')]],
  },
  {
    "group_concat of one empty string in a window is not NULL",
    [[SELECT team, group_concat(iif(team > 3, 'x', '')) OVER w FROM teams
      WINDOW w AS (ORDER BY team)]],
  },
  {
    "IN in parentheses compares with a collation inside an expression",
    [[SELECT customer FROM customers
      WHERE (name IN (SELECT coalesce(name COLLATE ignore_case, 'x') FROM teams))]],
  },
  {
    "IN with doubled parentheses keeps the collation of its subquery",
    "SELECT customer FROM customers WHERE name IN ((SELECT name COLLATE ignore_case FROM teams))",
    "SELECT customer FROM customers WHERE name IN (SELECT name COLLATE ignore_case FROM teams)",
  },
  {
    "a row is IN a sorted subquery on an index with another order",
    [[SELECT team FROM teams
      WHERE (team * 10, 'done') IN (SELECT doc, status FROM grants ORDER BY abs(doc))]],
  },
  {
    "USING matches no NULL after an IS NOT DISTINCT FROM",
    [[SELECT count(*) FROM orders o LEFT JOIN teams t ON t.team IS NOT DISTINCT FROM o.id
      LEFT JOIN customers c USING (team)]],
  },
  {
    "an arrow finds a computed key of digits, and still a computed position",
    [=[SELECT '{"7":5}' ->> t.name, '{"7":5}' ->> (t.name || ''), '[4,5]' ->> length(name)
      FROM (SELECT '7' AS name) t]=],
    "SELECT 5, 5, 5",
  },
}
