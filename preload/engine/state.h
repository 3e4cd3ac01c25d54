// SPDX-License-Identifier: Apache-2.0
// The engine's only writable memory: the anchor page and the slots.
#pragma once

#include <cstddef>

#include "lib/image/anchor.h"
#include "lib/image/sigframe.h"
#include "lib/wire/access.h"
#include "lib/wire/link.h"
#include "preload/engine/head.h"
#include "preload/engine/seal.h"
#include "preload/engine/sys.h"
#include "preload/engine/table_lock.h"

namespace omig::engine {

// The ear wakes a deputy thread out of a call with this signal. C libraries and Go reserve it for use between the
// threads of a process, so no other process sends it.
inline constexpr int kAbortSignal = 33;

// How far a change of place has got; every thread waits for the next value with a futex.
enum Phase : u32 {
  kUndecided = 0,   // departing: frozen state kept, the host has not confirmed
  kCommitted = 1,   // the guest runs; this process is its deputy
  kRolledBack = 2,  // the move failed: one thread is taking the ear and the abort handler down
  kGo = 3,          // coming home: all state is here, the ear is being stopped
  kResume = 5,  // nothing of the engine is left in the process: every thread goes on natively (home, or rolled back)
};

// What a mover must write before it diverts: phase = kUndecided, leader_slot, threads; all else zero.
struct Private {
  // A mover knows the places of these (homed/host/migrate/depart.cpp).
  u32 phase;
  u32 leader_slot;
  u32 ear_tid;  // cleared by the kernel when the ear is gone (futex)
  i32 ear_fd;   // its link; descriptors are kept + 1, so that a zeroed struct has none
  i32 signal_fd;
  u32 threads;  // that take part in the departure
  u32 arrived;  // threads that reached depart_entry
  // From here on: the engine only.
  u32 ready;  // threads that have everything to resume at home
  u32 alive;  // thread deputies, the ear not counted
  u32 lock;   // futex mutex: descriptors, slots, fork, the start and the end of the ear
  u32 lost_announced;
  u32 ear_stop;       // the ear shall end
  u32 ear_hold;       // the ear shall leave signals pending (an exec is under way)
  i32 ear_next_fd;    // the link it shall take instead of its own
  u32 relinking;      // a move to another node is under way
  u32 relink_result;  // (generation << 2) | kRelinkMoved or kRelinkStays
  u32 relink_failed;  // generation in which some thread could not link
  i32 relink_fd;      // the leader's new link: shut down by a thread that failed
  u32 leading;        // departing: the leader has begun to set up what only it takes down
  u32 abort_installed;
  u64 excluded;                        // signals left pending at home, by the host's word
  wire::KernelSigaction abort_action;  // the program's own action of kAbortSignal
  u32 directed;                        // a thread has taken a signal for the ear
  u32 signals_sent;                    // counts what the ear has sent to the host
  u32 ear_passes;                      // This is odd while the ear may hold signals that it has not yet sent.
  u32 ear_poking;                      // the ear may be about to send kAbortSignal to a thread
  // Protection (restart.cpp).
  u32 image_is_whole;     // home has all that it takes to go on without the guest
  u32 effects;            // calls since then that cannot be taken back
  u32 effects_under_way;  // of them, those that have not ended
  u32 restarting;         // the host is gone: kNot, kComing, kRefused
  u32 came_back;          // threads that know
  i64 image_ms;           // CLOCK_MONOTONIC
  u32 journal_lock, journal_entries, journal_bytes;  // See journal.h.
  u32 held_error;  // A held call of this stage has failed with this errno.
  // What of a new image has come (stage.cpp).
  i32 stage_fd;      // + 1
  i32 stage_error;   // why it cannot become an image
  u64 stage_bytes;   // that have come
  u64 stage_at;      // that have been carried out
  u32 carrying_out;  // it is being carried out
  u32 ours_from;     // no descriptor of ours has a lower number
  u32 continued_at;  // signals_sent with the last SIGCONT of this link; 0: none
  u32 job_ended_at;  // This is the same for the last of wire::kJobEndingSignals.
  u32 job_ended_by;  // It has that signal's bit, or is 0.
  u32 poke_failed;   // the user's queue of signals was full (RLIMIT_SIGPENDING)
  // Posted calls (posts.cpp).
  u64 last_batch;      // The batch with this sequence number has been executed.
  u32 gathered_bytes;  // So much is mapped for the pieces of a write.
  u32 pass_wanted;     // A thread waits for the ear to take whatever signals are pending.

  u32 default_slice_ns;  // It is 0 if no thread has been given a short slice (slice.h).
  u64 file_systems[4];   // These remember the types of devices (describe.cpp).

  struct FaultGuard* fault_guard;  // It is on the stack of the thread that has the lock (fault_guard.h).
  u32 table_users;                 // See table_lock.cpp.
  u64* exec_environment;           // This is of the exec that is under way (family.cpp).
  u32 open_links;                  // So many threads that go home have not yet closed theirs.
  u32 mapping_users;               // See mapping_lock.h.
};
static_assert(sizeof(Private) <= sizeof(Anchor::engine_private));
static_assert(offsetof(Private, threads) == 20, "movers know this place");
static_assert(offsetof(Private, excluded) == 80, "movers know this place");
inline constexpr u32 kRelinkMoved = 1, kRelinkStays = 2;

inline Anchor& anchor() { return *reinterpret_cast<Anchor*>(kAnchorAddress); }
inline Private& state() { return *reinterpret_cast<Private*>(anchor().engine_private); }
inline SlotBlock& block(u32 slot) { return *reinterpret_cast<SlotBlock*>(slot_address(slot)); }
inline SignalFrame& frame_of(SlotBlock& b) { return *reinterpret_cast<SignalFrame*>(addr(&b) + kSlotFrame); }
inline Rest& rest_of(SlotBlock& b) { return *reinterpret_cast<Rest*>(addr(&b) + kSlotRest); }
// Of what was mapped for one call (scratch, records) that much stays, for a fresh page costs more than all that a call
// does with it: large enough for the megabyte that bulk readers like, and the call's tables.
inline constexpr u64 kLeftMapped = (1 << 20) + 0x10000;
// A host knows the signals from when its links were made.
inline void follow_signals(SlotBlock& b) { b.signals_told = __atomic_load_n(&state().signals_sent, __ATOMIC_ACQUIRE); }
inline constexpr u32 kEarSlot = kMaxSlots;
static_assert(kMaxThreads == 5120, "start.S has this number");

// Returns true if a thread has, or once had, this slot.
inline bool is_thread_slot(u32 slot) {
  return (slot < kMaxSlots || slot >= kHighSlot) && slot < slot_at(anchor().slots_used);
}
// A thread that waits for the others looks so often whether the host is gone. Thousands of them would keep a CPU busy.
inline Timespec look_interval() { return anchor().slots_used > 256 ? Timespec{1, 0} : Timespec{0, 100'000'000}; }
constexpr u32 next_slot(u32 slot) { return slot + 1 == kMaxSlots ? kHighSlot : slot + 1; }

struct Limit {
  u64 soft, hard;
};

// Raises a soft limit of the program's to what we need, as far as the hard one allows, for as long as this lives.
class RaisedLimit {
 public:
  RaisedLimit(u64 resource, u64 needed) : resource_(resource) {
    sys(__NR_prlimit64, 0, resource_, 0, addr(&limit_));
    enough_ = needed <= limit_.hard;
    raised_ = enough_ && needed > limit_.soft;
    const Limit raised{needed, limit_.hard};
    if (raised_) sys(__NR_prlimit64, 0, resource_, addr(&raised), 0);
  }
  ~RaisedLimit() {
    if (raised_) sys(__NR_prlimit64, 0, resource_, addr(&limit_), 0);
  }
  RaisedLimit(const RaisedLimit&) = delete;
  RaisedLimit& operator=(const RaisedLimit&) = delete;
  bool enough() const { return enough_; }

 private:
  u64 resource_;
  Limit limit_{};
  bool enough_ = false, raised_ = false;
};

struct Guard {
  u32 first, last;
};
Guard guard_range();                  // the numbers of the engine's descriptors
inline constexpr u64 kMostFiles = 7;  // RLIMIT_NOFILE
// Whoever makes one of them, or moves it there, has this; with the lock held, or two would put back each other's limit.
struct RoomForOurs : RaisedLimit {
  RoomForOurs() : RaisedLimit(kMostFiles, await_and_get_needed()) {}

 private:
  static u64 await_and_get_needed() {
    await_table_users();
    return guard_range().last + 1ull;
  }
};

// link.cpp: streams. All return 0 or a negative errno; kClosed means the peer is gone.
inline constexpr long kClosed = -ESHUTDOWN;  // in good order; no call of ours has this error
// An unconnected TCP socket (or the signalfd) among the engine's own numbers; call it with the lock held.
long move_high(int fd);
struct Peer {
  const u8* address;
  const u8* ipv6;  // Unless these 16 bytes are zero, they count instead of `address`.
  u32 port;
  const u8* token;
};
Peer present_host();
// Of each slot: its present link, and the one that it will take.
struct Link {
  i32* holder;  // of the descriptor + 1
  Seals& seals;
};
inline Seals& seals_of(SlotBlock& b, u32 which = 0) { return reinterpret_cast<Seals*>(addr(&b) + kSlotSeals)[which]; }
inline Link present_link(SlotBlock& b) { return {&b.link_fd, seals_of(b)}; }
inline Link next_link(SlotBlock& b) { return {&b.next_link_fd, seals_of(b, 1)}; }
static_assert(kSlotSeals + 2 * sizeof(Seals) <= kSlotIncoming);
struct Opening {
  wire::Role role;
  u32 slot;
  i32 tid;
  const void* extra;
  u32 extra_bytes;
};
// Makes a socket, notes it + 1 in the holder, connects and says hello. On failure the holder is 0 again.
long open_link(const Link& link, const Peer& peer, const Opening& what);
// Starts to connect without waiting, so that two links take one round trip. open_link() goes on with this socket, or
// with a new one if this has failed. -EACCES means that the process may not connect, and has no broker.
long begin_link(i32* holder, const Peer& peer);
// The same to the present host, by a deputy that has just been born: for as long as it would make a broken one again.
long open_first_link(const Link& link, const Opening& what);
// A message that is a record of its own, on a link that is nobody's present one.
long recv_one(const Link& link, void* bytes, u32 count);
long send_plainly(int fd, const u8* bytes, u64 count);
// After a recv that gave 0: kClosed, or the error of a connection that broke, which is told to one caller only and
// looks like an end to the next.
long end_of(int fd);
// This is begin_link() for a caller that holds the lock.
long make_link_socket(i32* holder, const Peer& peer);
void close_fd(i32* holder);  // closes the descriptor *holder - 1, if any
// The present link's connection is broken. True: there is another, and what is kept has been sent on it. By the slot's
// thread only.
bool mend(SlotBlock& b);
// For the ear, as whoever stops it waits for it with the lock held; and for a thread whose link is to be mended. False:
// its life as a deputy is over.
bool lock_unless_over(const SlotBlock& b);
i64 now_ms();  // CLOCK_MONOTONIC
void doze();   // a tenth of a second
// Unlike nanosleep, ppoll leaves the restart block of an interrupted sleep alone.
inline void pause_briefly() {
  Timespec time{0, 50'000};
  sys(__NR_ppoll, 0, 0, addr(&time), 0, 0);
}

// records.cpp: what travels on a slot's present link, by its thread only.
struct Vector {
  const void* base;
  u64 bytes;
};
long send_all(SlotBlock& b, Vector* parts, u64 count);  // the parts are consumed
long recv_exact(SlotBlock& b, void* bytes, u64 count);
bool has_input(SlotBlock& b);     // recv_exact would not wait for the network, for a byte at least
void forget_input(SlotBlock& b);  // of a link that is no more; what is kept of it as well
void trim_kept(SlotBlock& b);     // to what every slot has; nothing is kept afterwards
// The host has opened so many of our records. False: we cannot go on from there.
bool forget_opened(SlotBlock& b, u64 opened);
long recv_into_memory(SlotBlock& b, u64 address, u64 count);  // to where the program says: may be unmapped
// *error: why some of it was not written, if so.
long recv_into_file(SlotBlock& b, int fd, u64 offset, u64 count, i32* error);
long drain(SlotBlock& b, u64 count);
long send_reply(SlotBlock& b, u64 seq, i64 ret, u32 flags = 0, u32 signals = 0);

// deputy.cpp
[[noreturn]] void serve(SlotBlock& b);
[[noreturn]] void lost(SlotBlock& b);  // the guest is gone with its node: go on without it, or end the process, say so
// Text into `line` from `at` on, not beyond `limit`; both return where it ends.
u64 append(char* line, u64 at, u64 limit, const char* text);
u64 append_number(char* line, u64 at, u64 number);
void say(const char* a, const char* b, u64 number, const char* c);  // one line on fd 2
long warn(const void* line, u64 bytes);
void mark_loss(const char* suffix);
void lock();
bool try_lock();
void unlock();

// depart.cpp
[[noreturn]] void roll_back(SlotBlock& b);
[[noreturn]] void resume_as_departed(SlotBlock& b);  // natively, from what the mover has written

// restart.cpp
bool begin_effect(const wire::Call& call);  // true: it counts, and end_effect must follow
void end_effect(const SlotBlock& b, const wire::Call& call, i64 ret, u32 reply_flags);
bool did_nothing(const wire::Call& call, i64 ret);
inline bool is_protected() { return anchor().protection != Protected::no; }
void count_effect();  // of anything else
bool is_plain(u64 fd);
bool is_past_image();  // something counts; calls that have not ended do not
long serve_image(SlotBlock& b, const wire::Frame& frame);
bool is_restarting();        // some thread has come here and waits for the others
void restart(SlotBlock& b);  // returns if the process cannot go on

// stage.cpp
enum class StagePlace : u8 { memory, disk };
long open_stage(StagePlace place);
long serve_stage(SlotBlock& b, const wire::Frame& frame);
bool has_stage();
long carry_out_stage(SlotBlock& b);  // 0, or why what is there now is no image
void drop_stage();

// Where a frame's bytes come from: recv_exact, or the stage.
using Source = long (*)(SlotBlock& b, void* bytes, u64 count);

// call.cpp
inline bool in_scratch(const wire::Call& call, u64 offset, u64 bytes) {
  return offset <= call.scratch_bytes && bytes <= call.scratch_bytes - offset;
}
long serve_call(SlotBlock& b, const wire::Frame& frame);
void describe(const wire::Call& call, i64 result);                           // for wire::kCallDescribes
void reread(const SlotBlock& b, const wire::Call& call, u64 got);            // for wire::kCallRereads
long digest_file(SlotBlock& b, const wire::Call& call);                      // for wire::kDigestFileCall
long carry_out_call(SlotBlock& b, const wire::Frame& frame, Source source);  // its result; no answer, no aborts
long ensure_scratch(SlotBlock& b, u64 bytes);
void trim_scratch(SlotBlock& b, u64 keep_bytes);
void install_abort_handler();  // the program's own action goes to abort_action
u64 noop_handler();            // the same handler does nothing outside of the stub
void set_action(int signal, u64 handler, u64 flags = 0);
bool has_action(u64 signal, const wire::KernelSigaction& wanted);  // what its restorer is does not matter
// Setting an action once more could discard a pending signal.
long set_action_if_other(u64 signal, const wire::KernelSigaction& wanted);

// posts.cpp
void drop_gather_buffer();  // Only the ear uses it, and a child of fork has a copy.
long serve_posts(SlotBlock& ear, const wire::Frame& frame);
long serve_fence(const wire::Frame& frame);
long carry_out_held(SlotBlock& b, const wire::Frame& frame, Source source);

// access.cpp
long access_semaphore(wire::Access kind, u64 address);
long access_memory(SlotBlock& b, const wire::Call& call);         // for wire::kAccessCall
long register_robust_words(SlotBlock& b, u64 pending, u64 held);  // for wire::kRobustCall

// descriptors.cpp: a call that might close one of ours, or put another in its place. False: this one cannot.
bool call_around_ours(const wire::Call& call, i64* ret);

// account.cpp
long serve_account(SlotBlock& b, const wire::Frame& frame);

// family.cpp: what makes or ends processes and threads
long serve_fork(SlotBlock& b, const wire::Frame& frame);
long serve_new_thread(SlotBlock& b, const wire::Frame& frame);
long serve_replace_thread(SlotBlock& b, const wire::Frame& frame);
long serve_exec(SlotBlock& b, const wire::Frame& frame);
long serve_exit(SlotBlock& b, const wire::Frame& frame);
[[noreturn]] void end_thread(SlotBlock& b, int status);
bool map_slot(u32 slot);

// home.cpp
long serve_write_memory(SlotBlock& b, const wire::Frame& frame);
long serve_resume_state(SlotBlock& b, const wire::Frame& frame);
long take_resume_state(SlotBlock& b, const wire::Frame& frame, Source source);
long serve_go(SlotBlock& b, const wire::Frame& frame);
void end_cut_short(SlotBlock& b);
// Returns to the program. A wait that the move has interrupted goes on for the time that is left.
[[noreturn]] void continue_call(SlotBlock& b);
void requeue_held_signals(SlotBlock& b);                    // by each thread, after leave_deputy_life
void close_link_with_others(SlotBlock& b);                  // likewise
void leave_deputy_life(u32 threads);                        // by the last of the threads that go home
[[noreturn]] void resume_from_frame(SlotBlock& b);

// rest.cpp
void renew_rest(SlotBlock& b);
void wait_first(SlotBlock& b);  // after end_cut_short, if the call is to be issued again
void end_call(SlotBlock& b, i64 result);  // The call that its frame is about to make has returned.
bool has_socket_timeout(u64 fd, u64 option);
void poll_before_rest(SignalFrame& f);  // `f` is about to issue the rest of a partly done transfer.

// relink.cpp
long serve_relink(SlotBlock& b, const wire::Frame& frame);

// ear.cpp; all with the lock held, but wake_ear
long start_ear();
void stop_ear();
void wake_ear();
void fill_extra(wire::ProcessExtra* extra);
// Its latest call, which may have ended.
bool is_aborted(SlotBlock& b);
void poke(const SlotBlock& b);     // by the ear: sends kAbortSignal to that thread, unless it is executing a program
u64 wanted();                      // the signals that the ear may take
u32 signals_before(SlotBlock& b);  // by a thread that is about to answer: wire::Reply::signals

// stop.cpp; by the ear. False: a SIGCONT came first, which is now in `info` (kSiginfoBytes).
bool stop(int signal, u8* info);
bool leaves_sigcont();  // The ear does not take it, because the program reads it from a signalfd.

// directed.cpp: signals sent to one thread
bool take_directed(SlotBlock& b);                        // by the thread itself; true: it has taken one
void keep_directed(SlotBlock& b);                        // by the thread itself: what it has taken is its own again
void ask_for_directed(const wire::TakeDirected& order);  // by the ear, as the rest
// The program's own kAbortSignal comes home while the thread would still take it, so it waits in the slot.
void hold_abort_signal(SlotBlock& b, const void* info);
void release_abort_signal(SlotBlock& b);
long send_directed(SlotBlock& ear);
long settle_directed(SlotBlock& ear);  // afterwards no thread takes any until asked again

// start.S
extern "C" {
[[gnu::visibility("hidden")]] long omig_replace_thread(u64 flags, void* parent_tid, void* child_tid);
[[gnu::visibility("hidden")]] long omig_clone(u64 flags, u64 stack_top, void* parent_tid, void* child_tid,
                                              void (*entry)(u64), u64 argument);
[[gnu::visibility("hidden")]] long omig_call(SlotBlock* b, const u64* args, long nr, u64 seq, u32* not_run);
[[noreturn, gnu::visibility("hidden")]] void omig_sigreturn(void* frame);
[[gnu::visibility("hidden")]] void omig_finish_write();
[[gnu::visibility("hidden")]] void omig_wait_first();
[[gnu::visibility("hidden")]] void omig_restorer();
[[gnu::visibility("hidden")]] extern const u8 omig_call_begin[], omig_call_syscall[], omig_call_notrun[];
}

}  // namespace omig::engine
