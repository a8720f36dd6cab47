-- The job can run more than once, so each statement must be idempotent.
SELECT 'CREATE ROLE app LOGIN' WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'app') \gexec
SELECT 'CREATE DATABASE orders' WHERE NOT EXISTS (SELECT FROM pg_database WHERE datname = 'orders') \gexec

\connect orders
CREATE TABLE IF NOT EXISTS orders (
    id   bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    item text NOT NULL
);
GRANT SELECT, INSERT, UPDATE ON orders TO app;
