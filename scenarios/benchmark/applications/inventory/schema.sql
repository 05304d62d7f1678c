CREATE TABLE IF NOT EXISTS products (
  id integer PRIMARY KEY,
  sku text NOT NULL UNIQUE,
  received integer NOT NULL,
  available integer NOT NULL CHECK (available >= 0)
);

CREATE TABLE IF NOT EXISTS reservations (
  id text PRIMARY KEY,
  product integer NOT NULL REFERENCES products,
  quantity integer NOT NULL,
  pending boolean NOT NULL DEFAULT true
);

CREATE TABLE IF NOT EXISTS parcels (reservation text PRIMARY KEY REFERENCES reservations);

INSERT INTO products
SELECT n, 'sku-' || n, 10000, 10000 FROM generate_series(1, 200) AS n
WHERE NOT EXISTS (SELECT FROM products);
