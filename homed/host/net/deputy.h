// SPDX-License-Identifier: Apache-2.0
// The host's own requests to the deputy of one guest thread. This class knows no transport: DeputyLink carries the
// requests over the network, and tests put a fake in its place.
#pragma once

#include <sys/stat.h>
#include <sys/statfs.h>

#include <array>
#include <chrono>
#include <concepts>
#include <initializer_list>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "lib/wire/describe.h"

namespace omig::host {

template <typename T>
std::span<const u8> bytes_of(const T& object) {
  return {reinterpret_cast<const u8*>(&object), sizeof object};
}
template <typename T>
std::span<u8> writable_bytes_of(T* object) {
  return {reinterpret_cast<u8*>(object), sizeof *object};
}

// One argument of a system call at home: a number, or a pointer to bytes that travel.
struct Argument {
  template <typename Number>
    requires std::integral<Number> || std::is_enum_v<Number>
  Argument(Number number) : value(static_cast<u64>(number)) {}  // NOLINT(google-explicit-constructor)
  Argument(HomeFd fd) : Argument(fd.value) {}                   // NOLINT(google-explicit-constructor)

  static Argument in(std::span<const u8> bytes) { return {bytes, {}, false}; }
  static Argument text(const std::string& text) {
    return in({reinterpret_cast<const u8*>(text.c_str()), text.size() + 1});
  }
  // A call that succeeds fills all of it.
  static Argument out(std::span<u8> bytes) { return {{}, bytes, false}; }
  // The call's result says how many bytes it has filled.
  static Argument out_up_to(std::span<u8> bytes) { return {{}, bytes, true}; }
  // As the sixth argument, this has the deputy describe the call's descriptor (lib/wire/describe.h).
  static Argument describe(wire::Description* description) {
    Argument made = out(writable_bytes_of(description));
    made.call_flags = wire::kCallDescribes;
    return made;
  }
  // As the sixth argument of a pread64, behind room for wire::kRereadBytes, this has the deputy read the range again.
  static Argument reread(u64* agreed_bytes) {
    Argument made = out(writable_bytes_of(agreed_bytes));
    made.call_flags = wire::kCallRereads;
    return made;
  }
  // The deputy may use so many bytes there. None of them travels.
  static Argument room(u32 bytes) {
    Argument made{{}, {}, false};
    made.room_bytes = bytes;
    return made;
  }
  // The 8 bytes at offset `at` are to hold the address of offset `target`, both within this input.
  Argument with_pointer(u32 at, u32 target) const {
    Argument changed = *this;
    changed.inner_pointer = wire::Reloc{at, target};
    return changed;
  }

  u64 value = 0;
  bool is_pointer = false;
  std::span<const u8> input;
  std::span<u8> output;
  bool counted_by_result = false;
  u32 room_bytes = 0, call_flags = 0;
  std::optional<wire::Reloc> inner_pointer;

 private:
  Argument(std::span<const u8> from, std::span<u8> to, bool counted)
      : is_pointer(true), input(from), output(to), counted_by_result(counted) {}
};

struct PlainCall {
  u32 nr = 0;
  std::array<u64, 6> arguments{};
};

struct DeputyCall {
  u32 nr = 0;
  std::vector<Argument> arguments;
  u32 flags = 0;  // Only DeputyLink::execute_all sends these.
};

// Results are those of the system call: a negative errno on failure, and -EPIPE if the deputy is gone.
class Deputy {
 public:
  virtual ~Deputy() = default;

  // Executes a system call at home. A signal of the guest's does not interrupt it.
  virtual long execute(u32 nr, std::span<const Argument> arguments) = 0;
  // The same for several calls, which travel together. Returns their results.
  virtual std::vector<long> execute_all(std::span<const DeputyCall> calls) {
    std::vector<long> results;
    for (const DeputyCall& each : calls) results.push_back(execute(each.nr, each.arguments));
    return results;
  }
  // Posts calls without buffers, which travel together.
  virtual void post_all(std::span<const PlainCall> calls) {
    for (const auto& [nr, a] : calls) post(nr, {a[0], a[1], a[2], a[3], a[4], a[5]});
  }
  // Executes a call without waiting. Later calls of this thread are executed after it.
  virtual void post(u32 nr, std::initializer_list<Argument> arguments) { execute(nr, arguments); }
  // Waits until what has been posted is done.
  virtual void await_posted() {}
  // Sends a frame and waits for its reply. Nothing: the deputy is gone.
  virtual std::optional<wire::Reply> request(wire::Type type, std::span<const u8> body) = 0;
  // Sends a frame that has no reply.
  virtual bool tell(wire::Type type, std::span<const u8> body) = 0;
  // Waits until the deputy's thread has ended.
  virtual void await_end(std::chrono::milliseconds limit) = 0;

  long call(u32 nr, std::initializer_list<Argument> arguments) { return execute(nr, arguments); }

  long stat(HomeFd fd, struct stat* status);
  long stat(HomeFd directory, const std::string& path, struct stat* status);
  long statfs(HomeFd fd, struct statfs* status);
  // Reads at `offset`, or at the file's position.
  long read(HomeFd fd, std::optional<u64> offset, std::span<u8> bytes);
  long socket_option(HomeFd fd, int option, std::span<u8> value);
  // Returns at most 1 MiB; the text is empty if the file cannot be read.
  std::string read_file(const std::string& path);
  // Returns what the descriptor stands for, or an empty text if it is not open.
  std::string path_of(HomeFd fd);
  bool process_exists(HomeTid pid);
};

// A descriptor as a register of the guest has it.
inline HomeFd home_fd(u64 argument) { return {static_cast<i32>(argument)}; }

}  // namespace omig::host
