# No instances give an empty list.
services: []
