vars:
  routes: []
