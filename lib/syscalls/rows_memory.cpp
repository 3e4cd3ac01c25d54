// SPDX-License-Identifier: Apache-2.0
// Rows: the address space, which the guest has to itself, and futexes, which live in it.
#include "lib/syscalls/rows.h"

namespace omig::syscalls {
namespace {

using namespace dsl;

constexpr std::string_view kShared = "A guest that may have replicas executes it on both nodes instead.";
constexpr std::string_view kLocked = "Locked memory stays at home.";
constexpr std::string_view kKeys = "Protection keys are not carried.";
constexpr std::string_view kNuma = "Memory policy is a matter of home's nodes.";

constexpr Row kRows[] = {
    cached(Cached::map,
           by(Handler::mmap, keeps_offset(special(9, "mmap", never, {num, num, num, num, fd, num},
                                                  "Private anonymous memory is local. A private file mapping is made "
                                                  "from home's file; shared ones are made "
                                                  "at home, and "
                                                  "travel from there as long as one process alone uses them.")))),
    local(10, "mprotect"),
    local(11, "munmap"),
    local(12, "brk"),
    local(25, "mremap"),
    by(Handler::msync,
       special(26, "msync", never, {},
               "Local, but for a shared mapping of a file: the program goes home, and so does what it has written.")),
    local(27, "mincore"),
    cached(Cached::local_first,
           by(Handler::madvise,
              special(
                  28, "madvise", never, {},
                  "Local; the host takes note of what a move has to carry (DONTFORK, WIPEONFORK, DONTDUMP, guards)."))),
    home(29, "shmget", never, {num, num, num}),
    come_home(30, "shmat", kShared),
    home(31, "shmctl", never, {num, num, code}),
    come_home(67, "shmdt", kShared),
    come_home(149, "mlock", kLocked),
    come_home(150, "munlock", kLocked),
    come_home(151, "mlockall", kLocked),
    come_home(152, "munlockall", kLocked),
    local(202, "futex", restartable, "At home if its word is in shared memory that has stayed there."),
    come_home(216, "remap_file_pages", "Only on shared file mappings, which are changed at home."),
    cached(Cached::local_first,
           by(Handler::mbind, special(237, "mbind", never, {},
                                      "Local if it names no node. Else memory policy is a matter of home's nodes."))),
    home(238, "set_mempolicy", never, {num, code, num}, "The policy names home's nodes, and holds only there."),
    home(239, "get_mempolicy", never, {code, code, num, num, num},
         "The thread's own policy; a question about an address comes home."),
    come_home(256, "migrate_pages", kNuma),
    come_home(279, "move_pages", kNuma),
    come_home(323, "userfaultfd", "Its events are home's, its pages would be the guest's."),
    cached(Cached::local_first,
           by(Handler::membarrier,
              special(324, "membarrier", never, {}, "Local; the host takes note of the global registration."))),
    come_home(325, "mlock2", kLocked),
    come_home(329, "pkey_mprotect", kKeys),
    by(Handler::pkey_alloc,
       special(330, "pkey_alloc", never, {},
               "At home if the key is to allow no access, as V8 asks at its start. Else it comes home.")),
    come_home(331, "pkey_free", kKeys),
    come_home(440, "process_madvise", "One process advises on another's memory: both must be at home."),
    come_home(447, "memfd_secret", "Its pages cannot be carried."),
    come_home(448, "process_mrelease", "One process acts on another's memory: both must be at home."),
    local(449, "futex_waitv", restartable),
    come_home(450, "set_mempolicy_home_node", kNuma),
    come_home(453, "map_shadow_stack", "Shadow stacks are not carried."),
    local(454, "futex_wake"),
    local(455, "futex_wait", restartable),
    local(456, "futex_requeue"),
    come_home(462, "mseal", "A sealed mapping could not be moved home."),
};

}  // namespace

std::span<const Row> memory_rows() { return kRows; }

}  // namespace omig::syscalls
