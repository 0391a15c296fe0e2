-- The table of shipping.py.
CREATE TABLE orders (
    id BIGSERIAL PRIMARY KEY,
    customer TEXT NOT NULL,
    shard TEXT NOT NULL,
    shipped INT NOT NULL DEFAULT 0
);
CREATE INDEX ON orders (shard, id) WHERE shipped = 0;
