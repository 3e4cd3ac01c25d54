// SPDX-License-Identifier: Apache-2.0
// omig-stub: a small static program that makes the sandboxes in which a host's guests live (guest.md, steps 9-19).
//
// The host's helper has made a fresh user namespace and executes this file there, so that a guest's memory is never a
// copy of the host's (which holds tokens), and so that the host, the namespace's owner, may trace it. It makes the
// namespaces that all guests of this host share, and throws the file system away. Then, for each sandbox, it clones
// INIT (pid 1 of a new pid namespace, which lives to write ns_last_pid). When a process arrives, INIT clones the GUEST,
// which becomes the engine's image and waits for its tracer. A TEMPLATE is another clone of the stub, which holds
// memory and forks guests with it into sandboxes (guest_template.h).
//
// Descriptors it is given: see cell_fds.h. It says what failed in one line on descriptor 2 (host.log).
#include <elf.h>
#include <fcntl.h>
#include <linux/audit.h>
#include <linux/capability.h>
#include <linux/filter.h>
#include <linux/keyctl.h>
#include <linux/sched.h>
#include <linux/seccomp.h>
#include <sched.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <csignal>
#include <cstddef>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <iterator>
#include <vector>

#include "homed/host/sandbox/cell_fds.h"
#include "lib/abi/landlock.h"
#include "lib/os/datagram.h"

namespace {

using namespace omig::host;

void check(long result, const char* what) {
  if (result >= 0) return;
  dprintf(2, "omig-stub: %s: %s\n", what, strerror(errno));
  _exit(20);
}

long clone3(unsigned long flags, int exit_signal, pid_t wanted) {
  clone_args args{};
  args.flags = flags;
  args.exit_signal = static_cast<unsigned long>(exit_signal);
  args.set_tid = reinterpret_cast<unsigned long>(&wanted);
  args.set_tid_size = wanted != 0 ? 1 : 0;
  if (wanted == 0) args.set_tid = 0;
  return syscall(SYS_clone3, &args, sizeof args);
}

void keep_only(unsigned long capabilities) {
  __user_cap_header_struct header{_LINUX_CAPABILITY_VERSION_3, 0};
  __user_cap_data_struct data[2]{};
  data[0].effective = data[0].permitted = static_cast<unsigned>(capabilities);
  data[1].effective = data[1].permitted = static_cast<unsigned>(capabilities >> 32);
  check(syscall(SYS_capset, &header, data), "capset");
}

void write_text(const char* path, const char* text) {
  const int fd = open(path, O_WRONLY | O_CLOEXEC);
  check(fd, path);
  check(write(fd, text, strlen(text)), path);
  close(fd);
}

void make_room() {
  check(unshare(CLONE_NEWNS | CLONE_NEWNET | CLONE_NEWIPC | CLONE_NEWUTS | CLONE_NEWCGROUP),
        "unshare (see omctl doctor)");
  write_text("/proc/sys/user/max_user_namespaces",
             "0");  // ours: none inside, where it would have all capabilities again
  check(prctl(PR_SET_TIMERSLACK, 50'000), "timer slack");  // the kernel's default, not what homed was given
  check(mount(nullptr, "/", nullptr, MS_REC | MS_PRIVATE, nullptr), "mount private");
  check(mount("none", "/tmp", "tmpfs", MS_NOSUID | MS_NODEV | MS_NOEXEC, "size=4k,nr_inodes=2,mode=0555"),
        "mount empty root");
  check(chdir("/tmp"), "chdir");
  check(syscall(SYS_pivot_root, ".", "."), "pivot_root");
  check(umount2(".", MNT_DETACH), "umount old root");
  check(chdir("/"), "chdir /");
  check(mount(nullptr, "/", nullptr, MS_REMOUNT | MS_BIND | MS_RDONLY | MS_NOSUID | MS_NODEV | MS_NOEXEC, nullptr),
        "remount");
  check(sethostname("omig-guest", 10), "sethostname");
  syscall(SYS_keyctl, KEYCTL_JOIN_SESSION_KEYRING, nullptr, 0, 0, 0);  // kernels without keyrings have nothing to hide
}

// The stub keeps what it has, but no guest gets more than these by executing the engine.
void bound_capabilities() {
  for (unsigned capability = 0; prctl(PR_CAPBSET_READ, capability) >= 0; ++capability)
    if (std::ranges::count(kGuestCapabilities, capability) == 0)
      check(prctl(PR_CAPBSET_DROP, capability), "dropping a capability");
}

// A second wall around all of the room: no file, no TCP, no signal and no abstract socket outside. A kernel without
// Landlock leaves the first (omctl doctor tells).
void wall_in() {
  const long version = omig::abi::landlock_version();
  if (version <= 0) return;
  using omig::abi::kLandlockExecute, omig::abi::kLandlockReadFile;
  const omig::abi::LandlockPath engine{kLandlockExecute | kLandlockReadFile, kCellEngine};
  check(omig::abi::landlock(omig::abi::landlock_everything(version), &engine) ? 0 : -1, "landlock");
}

// What INIT still does; for anything else it is killed, and the guest with it.
void keep_only_calls() {
  static constexpr unsigned kKept[] = {SYS_read, SYS_write,      SYS_pwrite64,     SYS_wait4,
                                       SYS_exit, SYS_exit_group, SYS_rt_sigreturn, SYS_restart_syscall};
  constexpr unsigned kCount = std::size(kKept);
  sock_filter program[kCount + 5];
  unsigned at = 0;
  program[at++] = BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(seccomp_data, arch));
  program[at++] = BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, AUDIT_ARCH_X86_64, 0, kCount + 1);
  program[at++] = BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(seccomp_data, nr));
  for (unsigned i = 0; i < kCount; ++i) {
    const auto to_allow = static_cast<unsigned char>(kCount - i);
    program[at++] = BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, kKept[i], to_allow, 0);
  }
  program[at++] = BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_KILL_PROCESS);
  program[at++] = BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW);
  const sock_fprog filter{static_cast<unsigned short>(at), program};
  check(prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter, 0, 0), "seccomp of pid 1");
}

// The guests of the calling process inherit this.
void confine_guests() {
  wall_in();
  // Counted in this user namespace alone: threads and processes of the host's guests together.
  // A small machine allows fewer, and only its root may say otherwise.
  rlimit tasks{};
  check(getrlimit(RLIMIT_NPROC, &tasks), "getrlimit");
  tasks.rlim_cur = tasks.rlim_max = tasks.rlim_max < kMostGuestTasks ? tasks.rlim_max : kMostGuestTasks;
  check(setrlimit(RLIMIT_NPROC, &tasks), "setrlimit");
}

void await_tracer() {
  check(setsid(), "setsid");  // else kill(0) and setpriority would reach the host (guest.md leak 1)
  char go = 0;
  check(read(kCellGo, &go, 1) == 1 ? 0 : -1, "host gone");
}

[[noreturn]] void be_guest() {
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  await_tracer();
  char* const arguments[] = {const_cast<char*>("guest"), nullptr};
  char* const environment[] = {nullptr};
  syscall(SYS_execveat, kCellEngine, "", arguments, environment, AT_EMPTY_PATH);
  check(-1, "exec engine");
  _exit(21);
}

void tell_host(int number) {
  if (write(kCellInit, &number, sizeof number) < 0) _exit(0);
}

// Waits for a process to arrive, and puts its files at their numbers. Returns its pid.
pid_t await_guest() {
  CellStart start;
  int go = -1;
  if (omig::receive_datagram(kCellInit, &start, sizeof start, {&go, 1}) != sizeof start) _exit(0);
  if (start.pid == 0) return 0;
  if (go != kCellGo) check(dup2(go, kCellGo), "dup2");
  // They come at the lowest free numbers, which may be another one's place.
  const int aside = kCellFiles + static_cast<int>(start.indices);
  std::vector<int> files(start.indices, -1);
  for (unsigned left = start.files; left > 0;) {
    unsigned indices[omig::kMostDescriptorsPerDatagram];
    int fds[omig::kMostDescriptorsPerDatagram];
    const ssize_t got = omig::receive_datagram(kCellInit, indices, sizeof indices, fds);
    if (got <= 0) _exit(0);
    for (size_t i = 0; i < static_cast<size_t>(got) / sizeof(unsigned); ++i, --left) {
      check(files.at(indices[i]) = fcntl(fds[i], F_DUPFD_CLOEXEC, aside), "taking a file (too many open files)");
      close(fds[i]);
    }
  }
  for (size_t i = 0; i < files.size(); ++i)
    if (files[i] >= 0) check(dup2(files[i], kCellFiles + static_cast<int>(i)), "dup2");
  return start.pid;
}

bool set_last_pid(int number) {
  char text[16];
  const int length = snprintf(text, sizeof text, "%d", number);
  return pwrite(kCellLastPid, text, static_cast<size_t>(length), 0) >= 0;
}

// Pid 1: writes the number before the next pid when told, reaps, and dies with the host.
[[noreturn]] void be_init() {
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  check(unshare(CLONE_NEWTIME), "unshare time (see omctl doctor)");  // The host writes its offsets.
  confine_guests();
  tell_host(0);
  if (const pid_t pid = await_guest(); pid != 0) {
    const long guest = clone3(0, SIGCHLD, pid);
    check(guest, "clone guest with its pid");
    if (guest == 0) be_guest();
    // unshare(2) gives a new time namespace only to children, so INIT follows the guest into it.
    check(setns(static_cast<int>(syscall(SYS_pidfd_open, guest, 0)), CLONE_NEWTIME), "setns time");
  }
  close_range(0, kCellInit - 1, 0);
  close_range(kCellInit + 1, kCellLastPid - 1, 0);
  close_range(kCellLastPid + 1, ~0u, 0);
  keep_only(1ul << CAP_CHECKPOINT_RESTORE);
  prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
  signal(SIGCHLD, SIG_DFL);
  keep_only_calls();
  tell_host(0);
  for (;;) {
    int number = 0;
    if (read(kCellInit, &number, sizeof number) != sizeof number) _exit(0);
    // The kernel takes numbers up to pid_max here, but the highest pid is one less than that.
    const bool is_set = number < 0 || (set_last_pid(number + 2) && set_last_pid(number));
    const int result = is_set ? 0 : -errno;
    while (waitpid(-1, nullptr, WNOHANG | __WALL) > 0) {
    }
    tell_host(result);
  }
}

// Executing the engine would drop the template's memory. So it is mapped instead, as the kernel would map it.
void map_engine() {
  Elf64_Ehdr head{};
  Elf64_Phdr image{};
  const bool is_read = pread(kCellEngine, &head, sizeof head, 0) == sizeof head &&
                       pread(kCellEngine, &image, sizeof image, static_cast<off_t>(head.e_phoff)) == sizeof image;
  check(is_read ? 0 : -1, "reading the engine");
  check(syscall(SYS_mmap, image.p_vaddr, image.p_filesz, PROT_READ | PROT_EXEC, MAP_PRIVATE | MAP_FIXED_NOREPLACE,
                kCellEngine, image.p_offset),
        "mapping the engine");
}

int map_area(const CellArea& area) {
  const long at = syscall(SYS_mmap, area.start, area.bytes, PROT_READ | PROT_WRITE,
                          MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED_NOREPLACE | area.map_flags, -1, 0);
  if (at < 0) return -errno;
  if (area.wants_huge_pages != 0) syscall(SYS_madvise, area.start, area.bytes, MADV_HUGEPAGE);
  return 0;
}

// The guest's parent ends at once, so that the sandbox' INIT adopts it. After a failure the template ends too, because
// the rest of a CellStart may be left in its socket.
void fork_guest(int pid_namespace, int time_namespace) {
  check(setns(pid_namespace, CLONE_NEWPID), "setns pid");
  close(pid_namespace);
  const long parent = clone3(0, SIGCHLD, 0);
  check(parent, "clone into a sandbox");
  if (parent == 0) {
    check(setns(time_namespace, CLONE_NEWTIME), "setns time");
    close(time_namespace);
    confine_guests();
    const long guest = clone3(0, SIGCHLD, await_guest());
    check(guest, "clone guest with its pid");
    if (guest != 0) _exit(0);
    close(kCellInit);
    await_tracer();
    asm volatile("int3");  // The tracer takes over here.
    _exit(21);
  }
  close(time_namespace);
  int status = -1;
  if (waitpid(static_cast<pid_t>(parent), &status, 0) != parent || status != 0) _exit(20);
}

[[noreturn]] void be_template() {
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  prctl(PR_SET_NAME, "omig-template");
  close(kCellLastPid);
  map_engine();
  CellArea area;
  for (int spaces[2]; omig::receive_datagram(kCellInit, &area, sizeof area, spaces) == sizeof area;) {
    if (area.bytes == 0) fork_guest(spaces[0], spaces[1]);
    tell_host(area.bytes == 0 ? 0 : map_area(area));
  }
  _exit(0);
}

void obey(CellOrder order) {
  int ends[2] = {-1, -1};
  const bool paired = socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) == 0;
  const long child = paired ? clone3(CLONE_PARENT | (order == CellOrder::sandbox ? CLONE_NEWPID : 0), 0, 0) : -1;
  if (child == 0) {
    check(dup2(ends[1], kCellInit), "dup2");
    close(kCellHelper);
    close_range(kCellGo, ~0u, 0);
    order == CellOrder::sandbox ? be_init() : be_template();
  }
  const int result = child < 0 ? -errno : static_cast<int>(child);
  if (!omig::send_datagram(kCellHelper, &result, sizeof result, {ends, child < 0 ? 0u : 1u})) _exit(0);
  close(ends[0]);
  close(ends[1]);
}

}  // namespace

int main() {
  if (fcntl(kCellEngine, F_GETFD) < 0) {
    dprintf(2, "omig-stub: started by omig-host only\n");
    return 2;
  }
  make_room();
  bound_capabilities();
  check(dup2(kCellHelper, kCellInit), "dup2");  // No other descriptor may get this number.
  for (CellOrder order{}; read(kCellHelper, &order, sizeof order) == sizeof order;) obey(order);
  return 0;
}
