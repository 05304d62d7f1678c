services:
  db:
    image: postgres:${CHAOSRUN_TEST_TAG:-16}
  load:
    image: load
    profiles: [load]
