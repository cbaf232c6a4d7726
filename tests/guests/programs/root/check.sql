-- Indexes of several kinds over numbers and text, which pg_amcheck reads afterwards.
CREATE TABLE item AS
SELECT n, md5(n::text) AS name, sqrt(n::float8) / 3 AS root, round(n::numeric ^ 3 / 7, 9) AS cube, repeat(md5(n::text), n % 100) AS body
FROM generate_series(1, 20000) AS n;
ALTER TABLE item ADD PRIMARY KEY (n);
CREATE INDEX ON item (name);
CREATE INDEX ON item (root, cube);
CREATE INDEX ON item USING hash (name);
UPDATE item SET name = upper(name) WHERE n % 7 = 0;
DELETE FROM item WHERE name LIKE '%abc%';
VACUUM ANALYZE item;
SELECT count(*), sum(cube), sum(root ORDER BY n), md5(string_agg(body, '' ORDER BY name)) FROM item;
SELECT count(*), sum(hashtext(one.name)) FROM item AS one JOIN item AS other ON left(one.name, 4) = right(other.name, 4);
