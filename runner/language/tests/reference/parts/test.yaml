services:
  db:
    user: postgres
