// SPDX-License-Identifier: Apache-2.0
#include "homed/host/ptrace/cut_copy.h"

#include <sys/stat.h>
#include <sys/syscall.h>

#include "homed/host/ptrace/trace.h"

namespace omig::host {
namespace {

// One end of a copy. Its offset is in the program's memory, or else it is the descriptor's.
class CopiedFile {
 public:
  CopiedFile(pid_t pid, u64 fd, u64 offset_at) : pid_(pid), file_(fd_of(pid, fd)), offset_at_(offset_at) {
    if (fstat(file_.get(), &status_) != 0 || !S_ISREG(status_.st_mode)) return;
    if (offset_at == 0)
      offset_ = lseek(file_.get(), 0, SEEK_CUR);
    else if (!read_memory(pid, offset_at, &offset_, sizeof offset_))
      offset_ = -1;
  }

  bool has_passed(off_t bytes) const { return offset_ >= bytes; }
  bool is_at_end() const { return offset_ >= status_.st_size; }
  bool is_same_file(const CopiedFile& other) const {
    return status_.st_dev == other.status_.st_dev && status_.st_ino == other.status_.st_ino;
  }
  bool set_back(off_t bytes) const {
    const off_t offset = offset_ - bytes;
    return offset_at_ == 0 ? lseek(file_.get(), offset, SEEK_SET) == offset
                           : write_memory(pid_, offset_at_, &offset, sizeof offset);
  }

 private:
  const pid_t pid_;
  const Fd file_;
  const u64 offset_at_;
  struct stat status_{};
  off_t offset_ = -1;
};

}  // namespace

void repeat_cut_copy(pid_t pid, pid_t tid) {
  user_regs_struct r{};
  if (!get_registers(tid, &r) || r.rcx != r.rip) return;
  const bool is_sendfile = r.orig_rax == SYS_sendfile;
  const auto done = static_cast<off_t>(r.rax);
  if ((!is_sendfile && r.orig_rax != SYS_copy_file_range) || done <= 0 || r.rax >= (is_sendfile ? r.r10 : r.r8)) return;
  const CopiedFile source = is_sendfile ? CopiedFile(pid, r.rsi, r.rdx) : CopiedFile(pid, r.rdi, r.rsi);
  const CopiedFile target = is_sendfile ? CopiedFile(pid, r.rdi, 0) : CopiedFile(pid, r.rdx, r.r10);
  if (!source.has_passed(done) || !target.has_passed(done) || source.is_at_end() || source.is_same_file(target) ||
      !source.set_back(done))
    return;
  if (!target.set_back(done)) return void(source.set_back(0));
  rewind_call(&r);
  set_registers(tid, r);
}

}  // namespace omig::host
