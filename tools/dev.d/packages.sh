# shellcheck shell=bash
# SPDX-License-Identifier: Apache-2.0
# Installs Debian packages for tools/dev, which sources this file and provides say and die. Packages come from the
# sources that apt is configured with, and none is ever removed.

is_installed() { [[ $(dpkg-query -W -f '${db:Status-Status}' "$1" 2>/dev/null) == installed ]]; }

apt_as_root() {
  local as_root=()
  if ((EUID)); then as_root=(sudo); fi
  "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get -q -o DPkg::Lock::Timeout=600 -o Dpkg::Use-Pty=0 "$@" \
    </dev/null >&2
}

# What the build takes from each of these packages: headers, static libraries or commands.
declare -A build_takes=(
  [g++]='g++ libc.a libstdc++.a' [meson]=meson [ninja-build]=ninja [pkg-config]=pkg-config [libseccomp-dev]=seccomp.h
  [liburing-dev]=liburing.h [libfmt-dev]=fmt/format.h
  [nlohmann-json3-dev]=nlohmann/json.hpp [libgtest-dev]=gtest/gtest.h [libcli11-dev]=CLI/CLI.hpp
  [libssl-dev]=openssl/ssl.h [libbearssl-dev]='bearssl.h libbearssl.a' [liblz4-dev]='lz4.h liblz4.a'
  [libncurses-dev]=curses.h [libzydis-dev]=Zydis/Decoder.h [libboost-dev]=boost/asio.hpp
)

is_found() {
  case $1 in
    *.h | *.hpp) printf '#if !__has_include(<%s>)\n#error\n#endif\n' "$1" | g++ -E -x c++ - ;;
    *.a) [[ $(g++ -print-file-name="$1") == /* ]] ;;
    *) command -v "$1" ;;
  esac >/dev/null 2>&1
}

# name_missing PACKAGE...: stands in for need where there is no apt. It stops only for what the build cannot do without.
name_missing() {
  local package part missing=() unknown=()
  for package in "$@"; do
    [[ -n ${build_takes[$package]-} ]] || is_found "$package" || unknown+=("$package")
    for part in ${build_takes[$package]-}; do
      is_found "$part" || missing+=("$part ($package in Debian),")
    done
  done
  ((${#missing[@]} == 0)) || die "missing ${missing[*]} and there is no apt-get; install this system's packages for them"
  ((${#unknown[@]} == 0)) || say "there is no apt-get; some steps may need equivalents of Debian's ${unknown[*]}"
}

# need PACKAGE...: installs those that are missing. If none is, apt is not called.
need() {
  local missing=() package
  if ! command -v apt-get >/dev/null; then
    name_missing "$@"
    return
  fi
  for package in "$@"; do
    is_installed "$package" || missing+=("$package")
  done
  ((${#missing[@]})) || return 0
  if ((EUID)) && ! command -v sudo >/dev/null; then
    die "missing ${missing[*]}: install them as root (there is no sudo here)"
  fi
  say "installing ${missing[*]}"
  apt_as_root update || die "apt-get could not update its lists: see its message above"
  apt_as_root install -y --no-remove --no-install-recommends "${missing[@]}" ||
    die "apt-get could not install ${missing[*]} without removing a package, or at all: see its message above"
}

# need_without_services PACKAGE...: like need, but the services of new packages neither start now nor at the next boot.
# Each service is masked before its package comes, and Debian's scripts leave masked services alone.
need_without_services() {
  local package unit as_root=()
  if ((EUID)); then as_root=(sudo); fi
  for package in "$@"; do
    unit=/etc/systemd/system/${package/openssh-server/ssh}.service
    if ! is_installed "$package" && [[ -d /run/systemd/system && ! -e $unit ]]; then
      say "masking ${unit##*/}, which the tests do not need; systemctl unmask takes that back"
      "${as_root[@]}" systemctl --quiet mask "${unit##*/}"
    fi
  done
  need "$@"
}

# unpack PACKAGE FOLDER: puts a package's files into a new folder without installing the package.
unpack() {
  local package=$1 folder=$2 partial=$2-partial
  rm -rf "$partial"
  mkdir -p "$partial"
  # The download needs no root unless apt's lists are missing or stale.
  if ! (cd "$partial" && { apt-get -q download "$package" || { apt_as_root update && apt-get -q download "$package"; }; } &&
    dpkg-deb -x ./*.deb files) </dev/null >&2; then
    rm -rf "$partial"
    return 1
  fi
  mv "$partial/files" "$folder"
  rm -rf "$partial"
}

# need_with_boost FOLDER PACKAGE...: like need, and also provides Boost 1.77 or later.
#
# Debian 12's default Boost is 1.74, whose Asio lacks awaitable operators. Its newer libboost1.81-dev conflicts with the
# default one, which packages such as python3-scipy depend on. Where the default is installed, the newer headers are
# unpacked into FOLDER, in which meson.build looks for them.
need_with_boost() {
  local folder=$1 newer=libboost1.81-dev
  shift
  if ! grep -qx VERSION_CODENAME=bookworm /etc/os-release; then
    need "$@" libboost-dev
  elif ! is_installed libboost1.74-dev; then
    need "$@" "$newer"
  else
    need "$@"
    [[ ! -d $folder ]] || return 0
    say "the installed Boost 1.74 is too old and stays as it is; unpacking the headers of $newer into $folder"
    unpack "$newer" "$folder" || die "omig needs Boost 1.77 or later, and apt-get could not download $newer"
  fi
}

# need_npm_packages SOURCE FOLDER: installs into FOLDER what the lock file in SOURCE names, unless it is there already.
need_npm_packages() {
  local source=$1 folder=$2
  if [[ -f $folder/installed ]] && cmp -s "$source/package-lock.json" "$folder/package-lock.json"; then return 0; fi
  command -v npm >/dev/null || die "the linters of $source need Node.js 26 or later with npm: put both into PATH"
  say "installing the npm packages of $source/package.json into $folder"
  mkdir -p "$folder"
  rm -f "$folder/installed"
  cp "$source"/package{,-lock}.json "$folder"
  npm ci --prefix "$folder" --engine-strict --ignore-scripts --no-audit --no-fund </dev/null >&2 ||
    die "npm could not install them; they need Node.js 26 or later: see its message above"
  touch "$folder/installed"
}
