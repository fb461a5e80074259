# `muster confd test` renders each case from its keys, without a store.
- resource: env
  name: quotes stay text
  keys: {/app/greeting: 'say "hi"'}
  contains: ['GREETING=say "hi"']
- resource: env
  name: a value cannot set another variable
  keys: {/app/greeting: "hi\nADMIN=1"}
  fails: does not match
