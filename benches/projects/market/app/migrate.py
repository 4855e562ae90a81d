"""Creates the tables, and ends."""

from database import query

query("""
    CREATE TABLE IF NOT EXISTS items AS SELECT 'table' AS name, 3 AS count, '4.50' AS price;
    CREATE TABLE IF NOT EXISTS reviews AS SELECT 'sturdy' AS text;
    CREATE TABLE IF NOT EXISTS orders (id text PRIMARY KEY, state text NOT NULL)
""")
