// SPDX-License-Identifier: Apache-2.0
#include "preload/start.h"

#include "preload/engine/sys.h"
#include "preload/placement_mark.h"

namespace omig {
namespace {

using engine::addr;
using engine::failed;
using engine::sys;

constexpr u64 kNoSignal = 0x4000;  // MSG_NOSIGNAL

struct Text {
  static constexpr u64 kRoom = 1024;

  void append(char c) {
    if (length < kRoom - 1) bytes[length++] = c;
  }
  void append(const char* more) {
    while (*more != 0) append(*more++);
  }
  void append_number(u64 number) {
    u64 unit = 1;
    while (number / unit >= 10) unit *= 10;
    for (; unit != 0; unit /= 10) append(static_cast<char>('0' + number / unit % 10));
  }

  char bytes[kRoom];
  u64 length = 0;
};

// Returns what follows the prefix, or null.
const char* after(const char* text, const char* prefix) {
  while (*prefix != 0 && *text == *prefix) ++text, ++prefix;
  return *prefix == 0 ? text : nullptr;
}

const char* after_first(const char* text, const char* part) {
  for (; *text != 0; ++text)
    if (const char* const rest = after(text, part)) return rest;
  return nullptr;
}

// Moves `text` behind the digits.
long take_number(const char** text) {
  long number = 0;
  for (int digits = 0; digits < 10 && **text >= '0' && **text <= '9'; ++digits)
    number = 10 * number + (*(*text)++ - '0');
  return number;
}

// homed knows a process only by the id of its first thread.
u64 process_of(u64 tid) {
  constexpr u64 kCloseOnExec = 02000000;
  Text text;
  text.append("/proc/");
  text.append_number(tid);
  text.append("/status");
  text.append('\0');
  const long file = sys(__NR_open, addr(text.bytes), kCloseOnExec);
  if (failed(file)) return tid;
  const long got = sys(__NR_read, file, addr(text.bytes), Text::kRoom - 1);
  sys(__NR_close, file);
  text.bytes[got > 0 ? got : 0] = 0;
  const char* number = after_first(text.bytes, "\nTgid:\t");
  return number != nullptr ? take_number(&number) : tid;
}

// OMIG_START is PID:NODE. Children inherit it, but it is only about that process.
const char* node_chosen_for_us(const char* start) {
  if (start == nullptr) return nullptr;
  const long pid = take_number(&start);
  return *start == ':' && pid == sys(__NR_getpid) ? start + 1 : nullptr;
}

// A homed that does not answer holds the program up for this long only, which may be 0.
long connect_to(const char* path, u64 limit_s) {
  constexpr u64 kUnix = 1;
  constexpr u64 kStreamCloexec = 1 | 02000000;
  constexpr u64 kNonblocking = 04000;
  constexpr u64 kSocketLevel = 1;
  constexpr u64 kReceiveTimeout = 20;
  constexpr u64 kSendTimeout = 21;
  const u64 limit[2] = {limit_s, 0};
  struct {
    u16 family;
    char path[108];
  } address;
  address.family = kUnix;
  u64 length = 0;
  for (; path[length] != 0; ++length) address.path[length] = path[length];
  const long fd = sys(__NR_socket, kUnix, kStreamCloexec | (limit_s == 0 ? kNonblocking : 0), 0);
  if (failed(fd)) return fd;
  const auto socket = static_cast<u64>(fd);
  sys(__NR_setsockopt, socket, kSocketLevel, kReceiveTimeout, addr(limit), sizeof limit);
  sys(__NR_setsockopt, socket, kSocketLevel, kSendTimeout, addr(limit), sizeof limit);
  if (!failed(sys(__NR_connect, socket, addr(&address), sizeof address.family + length))) return fd;
  sys(__NR_close, socket);
  return -1;
}

// homed lists the programs that are worth placing in directories beside its socket (homed/sched/known_programs.h).
void append_list(const char* socket_path, const char* list, Text* path) {
  path->append(socket_path);
  while (path->length > 0 && path->bytes[path->length - 1] != '/') --path->length;
  path->append(list);
}

// homed has removed all that JSON would escape from the text.
void say_why_not(const char* answer) {
  const char* why = after_first(answer, R"("say":")");
  if (why == nullptr) return;
  Text line;
  line.append("omig: ");
  while (*why != 0 && *why != '"') line.append(*why++);
  line.append('\n');
  sys(__NR_write, 2, addr(line.bytes), line.length);
}

// Replaces the message with homed's answer, which is empty if there is none.
void ask_homed(const char* socket_path, u64 limit_s, Text* message, u64 mark = 0) {
  long got = connect_to(socket_path, limit_s);
  if (!failed(got)) {
    const auto socket = static_cast<u64>(got);
    got = sys(__NR_sendto, socket, addr(message->bytes), message->length, kNoSignal, 0, 0);
    if (!failed(got)) got = sys(__NR_read, socket, addr(message->bytes), Text::kRoom - 1, mark);
    sys(__NR_close, socket);
  }
  message->bytes[got > 0 ? got : 0] = 0;
}

}  // namespace

bool allow_tracers() {
  constexpr u64 kSetPtracer = 0x59616d61, kAnybody = ~0ULL;  // PR_SET_PTRACER, PR_SET_PTRACER_ANY
  return sys(__NR_prctl, kSetPtracer, kAnybody) == 0;
}

bool is_sent_to_node(const char* job, const char* start) {
  return node_chosen_for_us(start) != nullptr || (job != nullptr && after(job, "lock,node=") != nullptr);
}

bool is_known_program(const char* socket_path) {
  constexpr u64 kGetName = 16;  // PR_GET_NAME
  Text path;
  append_list(socket_path, "known/", &path);
  return sys(__NR_prctl, kGetName, addr(path.bytes + path.length)) == 0 && path.bytes[path.length] != 0 &&
         sys(__NR_access, addr(path.bytes), 0) == 0;
}

// The kernel names a process after the start of the path's last component.
bool is_placed_early(const char* path, const char* socket_path) {
  constexpr int kLongestName = 15;
  const char* name = path;
  for (; *path != 0; ++path)
    if (*path == '/') name = path + 1;
  Text entry;
  append_list(socket_path, "early/", &entry);
  for (int i = 0; i < kLongestName && name[i] != 0; ++i) entry.append(name[i]);
  entry.append('\0');
  return *name != 0 && sys(__NR_access, addr(entry.bytes), 0) == 0;
}

void announce_launch(int child, const char* socket_path) {
  if (child == 0) allow_tracers();
  const long socket = connect_to(socket_path, 0);
  if (failed(socket)) return;
  Text message;
  message.append(child == 0 ? R"({"op":"launch")" : R"({"op":"launch","pid":)");
  if (child != 0) message.append_number(child);
  message.append("}\n");
  sys(__NR_sendto, socket, addr(message.bytes), message.length, kNoSignal, 0, 0);
  sys(__NR_close, socket);
}

bool bring_home(u64 tid, const char* socket_path) {
  constexpr u64 kLimitS = 15;
  Text message;
  message.append(R"({"op":"migrate","to":"home","pid":)");
  message.append_number(process_of(tid));
  message.append("}\n");
  ask_homed(socket_path, kLimitS, &message);
  return after_first(message.bytes, R"("ok":true)") != nullptr;
}

void await_placement(const char* job, const char* start, const char* socket_path) {
  const char* node = node_chosen_for_us(start);
  const bool is_sent = is_sent_to_node(job, start);
  Text message;
  message.append(is_sent ? R"({"op":"start","to":")" : R"({"op":"start","known":true,"to":")");
  for (; node != nullptr && *node >= ' ' && *node != '"' && *node != '\\' && message.length < 128; ++node)
    message.append(*node);
  message.append("\"}\n");
  ask_homed(socket_path, is_sent ? 15 : 1, &message, kPlacementMark);
  say_why_not(message.bytes);
}

}  // namespace omig
