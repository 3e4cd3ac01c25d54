// SPDX-License-Identifier: Apache-2.0
// Rows: users, groups, capabilities, keys and access rules. Credentials are the deputy's: they decide at home.
#include "lib/syscalls/rows.h"

namespace omig::syscalls {
namespace {

using namespace dsl;

constexpr Row kRows[] = {
    cached(Cached::identity, harmless(home(102, "getuid", never))),
    cached(Cached::identity, harmless(home(104, "getgid", never))),
    cached(Cached::changes_view, by(Handler::credentials, home(105, "setuid", never, {num}))),
    cached(Cached::changes_view, home(106, "setgid", never, {num})),
    cached(Cached::identity, harmless(home(107, "geteuid", never))),
    cached(Cached::identity, harmless(home(108, "getegid", never))),
    cached(Cached::changes_view, by(Handler::credentials, home(113, "setreuid", never, {num, num}))),
    cached(Cached::changes_view, home(114, "setregid", never, {num, num})),
    cached(Cached::identity, harmless(home(115, "getgroups", never, {num, array_out(0, 4)}))),
    cached(Cached::changes_view, home(116, "setgroups", never, {num, array_in(0, 4)})),
    cached(Cached::changes_view, by(Handler::credentials, home(117, "setresuid", never, {num, num, num}))),
    cached(Cached::identity, harmless(home(118, "getresuid", never, {out(4), out(4), out(4)}))),
    cached(Cached::changes_view, home(119, "setresgid", never, {num, num, num})),
    cached(Cached::identity, harmless(home(120, "getresgid", never, {out(4), out(4), out(4)}))),
    cached(Cached::changes_view, home(122, "setfsuid", never, {num})),
    cached(Cached::changes_view, home(123, "setfsgid", never, {num})),
    cached(Cached::identity, harmless(home(125, "capget", never, {code, code}))),
    cached(Cached::changes_view, home(126, "capset", never, {code, code})),
    home(248, "add_key", never, {str(32), str(4096), in_by(3, 1 << 20), num, num}),
    home(249, "request_key", restartable, {str(32), str(4096), str(4096), num}),
    home(250, "keyctl", restartable, {num, code, code, code, num},
         "By operation; the public-key and Diffie-Hellman ones come home."),
    cached(Cached::receives_descriptors, home(444, "landlock_create_ruleset", never, {in_by(1, 4096), num, num})),
    home(445, "landlock_add_rule", never, {fd, num, code, num}),
    by(Handler::landlock, home(446, "landlock_restrict_self", never, {fd, num},
                               "The signal relay takes the rules too. It comes home if the cache is off.")),
    home(459, "lsm_get_self_attr", never, {num, code, code, num}),
    cached(Cached::changes_view, home(460, "lsm_set_self_attr", never, {num, in_by(2, 4096), num, num})),
    home(461, "lsm_list_modules", never, {code, code, num}),
};

}  // namespace

std::span<const Row> identity_rows() { return kRows; }

}  // namespace omig::syscalls
