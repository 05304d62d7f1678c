#!/bin/sh
# Marks one package as installed automatically, and then another.
mark() { apt-mark -o Dir::State=/data -o Dir::State::status=/data/status -o Dir::Cache=/tmp "$@"; }
case $1 in
setup)
    mkdir -p lists/partial
    printf 'Package: %s\nStatus: install ok installed\nVersion: 1\nArchitecture: all\n\n' old new >status
    mark auto old
    ;;
run) mark auto new ;;
check) mark showauto | grep old || { echo the mark is lost; exit 1; } ;;
esac
