// SPDX-License-Identifier: Apache-2.0
#include "tools/omctl/web/shell.h"

#include <fcntl.h>
#include <spawn.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <termios.h>

#include <array>
#include <csignal>
#include <cstring>
#include <vector>

#include "lib/os/error_text.h"
#include "lib/os/pidfd.h"

namespace omig::web {
namespace {

constexpr std::chrono::seconds kLongestRead{10}, kLongestUnread{600};
constexpr auto kReadable = boost::asio::posix::descriptor_base::wait_read;

// What describes the server's own terminal is left out.
std::vector<const char*> shell_environment() {
  std::vector<const char*> variables{"TERM=xterm-256color"};
  for (char** each = environ; *each != nullptr; ++each) {
    const std::string_view name(*each, std::strcspn(*each, "="));
    if (name != "TERM" && name != "COLORTERM" && name != "LINES" && name != "COLUMNS" && name != "TMUX")
      variables.push_back(*each);
  }
  variables.push_back(nullptr);
  return variables;
}

// The child leads a new session, so opening the terminal makes that its controlling one.
Expected<pid_t> spawn_shell(const char* terminal) {
  const char* const shell = std::getenv("SHELL");
  const std::array<const char*, 5> words{"omctl", "run", "--", shell != nullptr && *shell != 0 ? shell : "/bin/sh"};
  posix_spawn_file_actions_t files;
  posix_spawn_file_actions_init(&files);
  for (const int fd : {STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO})
    posix_spawn_file_actions_addopen(&files, fd, terminal, O_RDWR, 0);
  posix_spawn_file_actions_addclosefrom_np(&files, STDERR_FILENO + 1);  // Asio's sockets would survive the exec.
  sigset_t all;
  sigfillset(&all);
  posix_spawnattr_t attributes;
  posix_spawnattr_init(&attributes);
  posix_spawnattr_setsigdefault(&attributes, &all);
  posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSID | POSIX_SPAWN_SETSIGDEF);
  pid_t pid = 0;
  const int error = posix_spawn(&pid, "/proc/self/exe", &files, &attributes, const_cast<char**>(words.data()),
                                const_cast<char**>(shell_environment().data()));
  posix_spawnattr_destroy(&attributes);
  posix_spawn_file_actions_destroy(&files);
  if (error != 0) return failure(std::string("cannot start a shell: ") + std::strerror(error));
  return pid;
}

}  // namespace

Expected<> Shell::start(const winsize& size) {
  Fd master(posix_openpt(O_RDWR | O_NOCTTY | O_NONBLOCK | O_CLOEXEC));
  std::array<char, 64> name{};
  if (master && unlockpt(master.get()) == 0 && ptsname_r(master.get(), name.data(), name.size()) == 0)
    slave_.reset(open(name.data(), O_RDWR | O_NOCTTY | O_CLOEXEC));
  termios modes{};
  if (!slave_ || tcgetattr(slave_.get(), &modes) != 0) return failure("cannot open a pseudo-terminal: " + error_text());
  modes.c_iflag |= IUTF8;
  tcsetattr(slave_.get(), TCSANOW, &modes);
  master_.assign(master.release());
  resize(size);
  const Expected<pid_t> pid = spawn_shell(name.data());
  if (!pid) return failure(pid.error());
  const int pidfd = pidfd_of(*pid).release();
  if (pidfd < 0) {
    const std::string cause = error_text();
    kill(*pid, SIGKILL);
    waitpid(*pid, nullptr, 0);
    return failure("cannot watch the shell: " + cause);
  }
  process_.assign(pidfd);
  process_.async_wait(kReadable, [self = shared_from_this(), child = *pid](const boost::system::error_code&) {
    waitpid(child, nullptr, WNOHANG);
    self->has_exited_ = true;
    self->await_output();
  });
  after(kLongestUnread, &Shell::hang_up);
  return {};
}

void Shell::hang_up() {
  master_.close();
  slave_.reset();
  answer_reader();
  timer_.cancel();
}

void Shell::resize(const winsize& size) { ioctl(master_.native_handle(), TIOCSWINSZ, &size); }

size_t Shell::write(std::string_view bytes, std::optional<u64> sent) {
  if (sent && *sent < input_bytes_) return std::min<u64>(input_bytes_ - *sent, bytes.size());
  const auto written =
      static_cast<size_t>(std::max<ssize_t>(::write(master_.native_handle(), bytes.data(), bytes.size()), 0));
  input_bytes_ += written;
  return written;
}

void Shell::read(u64 received, Reader reader) {
  answer_reader();
  reader_ = std::move(reader);
  if (received < output_bytes_) return answer_reader();
  piece_.clear();
  after(kLongestRead, &Shell::answer_reader);
  await_output();
}

// Output is taken only for a reader, so a program that prints faster than the page draws has to wait.
void Shell::await_output() {
  constexpr size_t kMostBytes = 64 << 10;
  if (!reader_) return;
  for (std::array<char, 4096> block{}; piece_.size() < kMostBytes;) {
    const ssize_t got = ::read(master_.native_handle(), block.data(), block.size());
    if (got <= 0) break;
    piece_.append(block.data(), static_cast<size_t>(got));
  }
  output_bytes_ += piece_.size();
  if (!piece_.empty()) return answer_reader();
  if (has_exited_) return hang_up();
  master_.cancel();
  master_.async_wait(kReadable, [self = shared_from_this()](const boost::system::error_code& error) {
    if (!error) self->await_output();
  });
}

void Shell::answer_reader() {
  if (!reader_) return;
  after(kLongestUnread, &Shell::hang_up);
  std::exchange(reader_, nullptr)(piece_);
}

void Shell::after(std::chrono::seconds time, void (Shell::*action)()) {
  timer_.expires_after(time);
  timer_.async_wait([self = shared_from_this(), action](const boost::system::error_code& error) {
    if (!error) (*self.*action)();
  });
}

}  // namespace omig::web
