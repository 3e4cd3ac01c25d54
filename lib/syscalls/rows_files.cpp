// SPDX-License-Identifier: Apache-2.0
// Rows: open files and their contents. Descriptors are home's numbers, so they pass unchanged.
#include "lib/syscalls/rows.h"

namespace omig::syscalls {
namespace {

using namespace dsl;

constexpr std::string_view kReadCut = "A file gives all that it is asked for; anything else 64 MiB at most.";
constexpr std::string_view kWriteCut =
    "Over 64 MiB go in pieces to a stream, and up to 512 MiB to a file without O_APPEND. Else it comes home.";

bool returns_descriptor(const std::array<u64, 6>& args) {
  constexpr u32 kGetPseudoTerminal = 0x5441, kGetSocketNamespace = 0x894c;
  constexpr u8 kOfNamespaces = 0xb7, kOfPidfds = 0xff;
  const auto command = static_cast<u32>(args[1]);
  const auto family = static_cast<u8>(command >> 8);
  return command == kGetPseudoTerminal || command == kGetSocketNamespace || family == kOfNamespaces ||
         family == kOfPidfds;
}

constexpr Row kRows[] = {
    cached(Cached::read, reads(by(Handler::read, waits({.stops_in_background = true},
                                                       home(0, "read", restartable, {fd, out_by(2), num}, kReadCut))))),
    cached(Cached::write, by(Handler::write, home(1, "write", restartable, {fd, in_by(2), num}, kWriteCut))),
    cached(Cached::open,
           opens(by(Handler::open, special(2, "open", restartable, {path, num, num},
                                           "/proc/self and the guest's own /proc files show the guest.")))),
    cached(Cached::close, closes(by(Handler::descriptor, home(3, "close", never, {fd})))),
    cached(Cached::seek, reads(home(8, "lseek", never, {fd, num, num}))),
    cached(Cached::control, keeps_offset(changes_numbers_if(returns_descriptor,
                                                            home(16, "ioctl", restartable, {fd, num, code},
                                                                 "By request: terminals, sockets and files are served; "
                                                                 "a request whose layout is unknown comes home.")))),
    cached(Cached::read, harmless(by(Handler::read, keeps_offset(home(17, "pread64", restartable,
                                                                      {fd, out_by(2), num, num}, kReadCut))))),
    cached(Cached::write,
           by(Handler::write, keeps_offset(home(18, "pwrite64", restartable, {fd, in_by(2), num, num}, kWriteCut)))),
    cached(Cached::read,
           reads(by(Handler::read, waits({.stops_in_background = true},
                                         home(19, "readv", restartable, {fd, iov_out(2), num}, kReadCut))))),
    cached(Cached::write, by(Handler::write, home(20, "writev", restartable, {fd, iov_in(2), num}, kWriteCut))),
    cached(Cached::opens_pair, home(22, "pipe", never, {out(8)})),
    cached(Cached::duplicate, keeps_offset(home(32, "dup", never, {fd}))),
    cached(Cached::duplicate, by(Handler::descriptor, keeps_offset(home(33, "dup2", never, {fd, num})))),
    cached(Cached::copy,
           waits({.stops_in_background = true}, home(40, "sendfile", restartable, {fd, fd, both(8), num},
                                                     "Only a small file's bytes may cross the link."))),
    cached(Cached::control,
           keeps_offset(home(72, "fcntl", restartable, {fd, num, code}, "By command; an unknown command comes home."))),
    by(Handler::flock, keeps_offset(home(73, "flock", restartable, {fd, num}))),
    cached(Cached::sync, harmless(keeps_offset(home(74, "fsync", never, {fd})))),
    cached(Cached::sync, harmless(keeps_offset(home(75, "fdatasync", never, {fd})))),
    cached(Cached::file_attribute, keeps_offset(home(77, "ftruncate", never, {fd, num}))),
    reads(home(78, "getdents", never, {fd, out_by(2), num})),
    cached(Cached::opens_file, by(Handler::open_other, home(85, "creat", restartable, {path, num}))),
    harmless(home(162, "sync", never)),
    harmless(home(187, "readahead", never, {fd, num, num})),
    cached(Cached::list, reads(by(Handler::directory, home(217, "getdents64", never, {fd, out_by(2), num},
                                                           "The engine's thread and descriptors are not listed.")))),
    cached(Cached::advise, harmless(keeps_offset(home(221, "fadvise64", never, {fd, num, num, num})))),
    cached(Cached::open,
           opens(by(Handler::open, special(257, "openat", restartable, {fd, path, num, num},
                                           "/proc/self and the guest's own /proc files show the guest.")))),
    waits({.stops_in_background = true}, home(275, "splice", restartable, {fd, both(8), fd, both(8), num, num})),
    home(276, "tee", restartable, {fd, fd, num, num}),
    harmless(home(277, "sync_file_range", never, {fd, num, num, num})),
    come_home(278, "vmsplice", "The pipe would share pages with the program's memory."),
    home(285, "fallocate", never, {fd, num, num, num}),
    cached(Cached::duplicate, by(Handler::descriptor, keeps_offset(home(292, "dup3", never, {fd, num, num})))),
    cached(Cached::opens_pair, home(293, "pipe2", never, {out(8), num})),
    cached(Cached::read,
           harmless(by(Handler::read, home(295, "preadv", restartable, {fd, iov_out(2), num, num, num}, kReadCut)))),
    cached(Cached::write,
           by(Handler::write, home(296, "pwritev", restartable, {fd, iov_in(2), num, num, num}, kWriteCut))),
    harmless(home(306, "syncfs", never, {fd})),
    cached(Cached::opens_file, home(319, "memfd_create", never, {str(250), num},
                                    "The file is home's; a shared mapping of it comes home (see mmap).")),
    cached(Cached::copy, home(326, "copy_file_range", restartable, {fd, both(8), fd, both(8), num, num})),
    cached(Cached::read,
           reads(by(Handler::read, waits({.stops_in_background = true},
                                         home(327, "preadv2", restartable, {fd, iov_out(2), num, num, num, num},
                                              kReadCut))))),
    cached(Cached::write,
           by(Handler::write, home(328, "pwritev2", restartable, {fd, iov_in(2), num, num, num, num}, kWriteCut))),
    by(Handler::close_range,
       special(436, "close_range", never, {num, num, num}, "Spares the engine's own descriptors at home.")),
    cached(Cached::opens_file,
           by(Handler::open_other, special(437, "openat2", restartable, {fd, path, in_by(3, 4096), num},
                                           "/proc/self and the guest's own /proc files show the guest."))),
    harmless(home(451, "cachestat", never, {fd, in(16), out(40), num})),

    // Linux asynchronous I/O keeps a ring in the program's memory that the kernel writes.
    come_home(206, "io_setup", "The completion ring is memory that home's kernel writes."),
    come_home(207, "io_destroy", "See io_setup."),
    come_home(208, "io_getevents", "See io_setup."),
    come_home(209, "io_submit", "See io_setup."),
    come_home(210, "io_cancel", "See io_setup."),
    come_home(333, "io_pgetevents", "See io_setup."),
    absent(425, "io_uring_setup", "Answered as by a kernel without io_uring: programs have a fallback."),
    absent(426, "io_uring_enter", "See io_uring_setup."),
    absent(427, "io_uring_register", "See io_uring_setup."),
};

}  // namespace

std::span<const Row> file_rows() { return kRows; }

}  // namespace omig::syscalls
