#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# register_library.sh LIBDIR: the last step of `meson install`. The loader finds LD_PRELOAD=libomig.so in most
# directories only through its cache, which meson does not refresh.
[ -z "$DESTDIR" ] || exit 0
PATH=$PATH:/usr/sbin:/sbin
if [ "$(id -u)" = 0 ]; then ldconfig; fi
if [ -n "$(env LD_PRELOAD=libomig.so OMIG_DISABLE=1 true 2>&1)" ]; then
  echo "The loader does not search $1, so LD_PRELOAD needs the whole path $1/libomig.so."
  echo "To change that, add the directory to /etc/ld.so.conf and run ldconfig as root."
fi
