"""Inserts five rows a second, and logs each row that PostgreSQL has confirmed."""
import os
import sys
import time
import uuid

import psycopg2

log = open("/client/rows", "a", buffering=1)
db = None
while True:
    try:
        if db is None:
            db = psycopg2.connect(os.environ["DATABASE_URL"])
            db.autocommit = True
        row = uuid.uuid4().hex
        db.cursor().execute("INSERT INTO rows VALUES (%s)", (row,))
        log.write(f"{time.time() * 1000:.0f} {row}\n")
    except psycopg2.Error as e:
        print(" ".join(str(e).split()), file=sys.stderr, flush=True)
        db = None
    time.sleep(0.2)
