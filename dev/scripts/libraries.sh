#!/bin/sh
# Prints the libraries and the loader that these programs need in an image, one path on each line; nothing for a static program.
# The system's own copies go first: a second compiler's, as in /opt, are found only through a cache that an image lacks.
LD_LIBRARY_PATH=/lib/$(uname -m)-linux-gnu ldd "$@" 2>/dev/null | grep -o '/[^ :]* (' | tr -d ' ('
