// SPDX-License-Identifier: Apache-2.0
// The extended registers of a thread between processors whose XSAVE layouts differ, as Intel's and AMD's do. An image
// always has them in the layout of the program's home.
#pragma once

#include <sys/types.h>

#include <map>

#include "lib/image/image.h"

namespace omig::host {

// The offset of each component that the kernel has enabled, from AVX on.
using XsaveLayout = std::map<u32, u32>;

// Rewrites the thread's state, which then ends behind its last component in use. Returns false if a register that `to`
// lacks has held something, which is then lost.
bool convert_xsave(image::Thread* thread, const XsaveLayout& from, const XsaveLayout& to);

// Returns a stopped thread's PKRU, which has two bits of rights for each protection key. A processor without that
// register has the kernel's default, which the thread gets when it moves to one with it.
u32 key_rights_of(pid_t tid, const XsaveLayout& here);

// How glibc's dynamic loader saves the registers while it binds a symbol.
enum class LoaderSaves { fxsave, xsave, xsavec };
// The loader has measured the room for that at the program's start. Returns true if `here` writes no further.
bool loader_has_room(LoaderSaves how, const XsaveLayout& home, const XsaveLayout& here);

// A running signal handler has the interrupted registers in a frame on its stack, in the layout of the node that has
// delivered the signal. This cuts the frames above `rsp` down to what both layouts have in the same place. Returns
// false if one of them holds more than that.
bool make_signal_frames_portable(pid_t pid, u64 rsp, const XsaveLayout& from, const XsaveLayout& to);

}  // namespace omig::host
