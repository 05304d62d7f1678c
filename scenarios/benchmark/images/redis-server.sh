#!/bin/sh
# Accepts clients from other hosts without a password, as the build in the official image does.
exec /usr/bin/redis-server "$@" --protected-mode no
