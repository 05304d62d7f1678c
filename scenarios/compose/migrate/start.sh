#!/bin/sh
# Creates the schema, and leaves its version for the web service.
set -eu
psql --command 'CREATE TABLE IF NOT EXISTS orders (id text PRIMARY KEY)'
echo 1 >/shared/schema-version
