contexts:
  prod:
    servers:
    - http://127.0.0.1:8400
    loggedIn: true
