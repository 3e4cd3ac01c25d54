// SPDX-License-Identifier: Apache-2.0
// Every number of the protocol between host and engine: frames, pseudo-calls, flags and abilities. A number that is
// given out twice does not compile. Released engines know these values, so none may change or be used again.
// This header is freestanding, as link.h is.
#pragma once

#include "lib/base/types.h"

namespace omig::wire {

enum class Space : u8 { frame, pseudo_call, call_flag, reply_flag, ability, head_ability };

template <Space, u32>
struct Number {};

// Two lines that claim the same number both define the same friend, which the compiler refuses.
template <Space kSpace, u32 kNumber, int kLine>
struct Claim {
  friend void number_is_used_twice(Number<kSpace, kNumber> /*number*/) {}
  static constexpr u32 kValue = kNumber;
};

#define OMIG_NUMBER(space, number) (Claim<Space::space, number, __LINE__>::kValue)
#define OMIG_BIT(space, bit) (1U << OMIG_NUMBER(space, bit))

// Each comment begins with the frame's body.
enum class Type : u32 {
  // From the host, on a thread's link.
  running = OMIG_NUMBER(frame, 1),        // Running. The answer commits the move.
  call = OMIG_NUMBER(frame, 2),           // Call, Reloc[], Out[] and the input bytes.
  write_memory = OMIG_NUMBER(frame, 3),   // A u64 address, and the bytes to write there.
  fork = OMIG_NUMBER(frame, 4),           // Fork. It makes a child deputy.
  new_thread = OMIG_NUMBER(frame, 5),     // Nothing. It makes a deputy thread.
  exec = OMIG_NUMBER(frame, 6),           // Exec and its strings.
  exit_group = OMIG_NUMBER(frame, 7),     // A u64 status.
  exit_thread = OMIG_NUMBER(frame, 8),    // A u64 status.
  relink = OMIG_NUMBER(frame, 9),         // Relink. The deputy serves that host once it says `running`.
  resume_state = OMIG_NUMBER(frame, 10),  // ResumeState and a signal frame, which the thread keeps until `go`.
  go = OMIG_NUMBER(frame, 11),            // The abort signal's KernelSigaction. The program continues at home.
  account = OMIG_NUMBER(frame, 12),       // Account, bytes and the paths to append them to. It is not answered.
  abandon = OMIG_NUMBER(frame, 13),       // Nothing. The move has failed before its commit.
  image = OMIG_NUMBER(frame, 14),         // As for `go`. It carries out what is staged, which completes a checkpoint.
  // Staged and a frame for `image` (a call without outputs, write_memory or resume_state), or nothing to drop what is
  // staged. It is not answered. With kAbleToRecover the frame may also be `directed` for a pending signal, or kPosts
  // with one held call of any size; and `exit_group` carries out what is staged too.
  stage = OMIG_NUMBER(frame, 15),

  // From the host, on the signal link.
  abort_call = OMIG_NUMBER(frame, 32),     // AbortCall.
  die = OMIG_NUMBER(frame, 33),            // A u64 signal, whose default action ends the process.
  stop = OMIG_NUMBER(frame, 34),           // Stop or only its signal, whose default action stops the process.
  exclude = OMIG_NUMBER(frame, 35),        // A u64 mask of the signals to leave pending at home. It is answered.
  take_directed = OMIG_NUMBER(frame, 36),  // TakeDirected. It fetches signals that are pending for one thread.
  heard = OMIG_NUMBER(frame, 37),          // Nothing. Its record acknowledges what the relay has sent.

  // From the deputy.
  reply = OMIG_NUMBER(frame, 64),     // Reply and the output bytes.
  signal = OMIG_NUMBER(frame, 65),    // 128 bytes of siginfo.
  directed = OMIG_NUMBER(frame, 66),  // Directed.
};

// The body is a batch (pages.h). Only a batch without runs is answered, with the first error since the last answer.
inline constexpr Type kWritePages{OMIG_NUMBER(frame, 24)};
// The body is a DigestRequest, and the reply has a PageDigest for each page. Pages that were given back with MADV_FREE
// and are still there become the process' own again, so that they stay as their digests say.
inline constexpr Type kDigestPages{OMIG_NUMBER(frame, 25)};
// The body is a PageRun. The reply has all of its bytes, or none and -EFAULT where the program would get SIGBUS.
inline constexpr Type kReadPin{OMIG_NUMBER(frame, 40)};
// The body is a batch of PostedCalls (posts.h), on the signal link. The reply has a PostFailure for each that failed.
inline constexpr Type kPosts{OMIG_NUMBER(frame, 41)};
// It has no body and no answer. The thread waits until the batch with the frame's sequence number has been executed.
inline constexpr Type kFence{OMIG_NUMBER(frame, 26)};
// The body is nothing, or the 16 bytes of a name. A clone of the thread takes over its slot and link, and the thread
// ends. The reply is the clone's id. After an error the thread itself goes on.
inline constexpr Type kReplaceThread{OMIG_NUMBER(frame, 27)};

// Call::nr, for calls that no kernel has.

// The arguments are an Access (access.h), an address, a count of bytes, the operands and a place for the bytes as they
// were. The result is 0, or -EFAULT where the program's own instruction would raise a signal.
inline constexpr u32 kAccessCall = OMIG_NUMBER(pseudo_call, 0x10000);
// The arguments are the addresses of up to two futex words, with the lowest bit set for priority inheritance. Home's
// kernel treats them as robust mutexes of the deputy's thread, and the first as the one that it is locking or
// unlocking.
inline constexpr u32 kRobustCall = OMIG_NUMBER(pseudo_call, 0x10001);
// The arguments are a path, a buffer and its size. The result is that of reading the file from its start.
inline constexpr u32 kReadFileCall = OMIG_NUMBER(pseudo_call, 0x10003);
// The argument is the guest's resident bytes. The result is 0 if memory has room for its checkpoint, 1 if that is
// staged on disk and may use kMapOnDiskCall, or the errno for which neither can take it.
inline constexpr u32 kBeginStageCall = OMIG_NUMBER(pseudo_call, 0x10004);
// The arguments are an address and a count of bytes. An empty file is mapped there (lib/image/disk_checkpoint.h).
inline constexpr u32 kMapOnDiskCall = OMIG_NUMBER(pseudo_call, 0x10005);
// The arguments are a FileDigestRequest (pages.h), a place for its digests, and room for a block. The result is 0.
inline constexpr u32 kDigestFileCall = OMIG_NUMBER(pseudo_call, 0x10007);
// The result is the KiB that the process can still get, or -ENOSYS if that is not known.
inline constexpr u32 kFreeMemoryCall = OMIG_NUMBER(pseudo_call, 0x10008);

// PostedCall::nr, for calls that no kernel has. Each but kPostWarning begins with a descriptor.

// It opens a file under that free number. The other arguments are the flags, the file's inode, generation (posts.h) and
// device, and a directory. Its bytes are an absolute path, and one from that directory which may be empty. If neither
// names that file by now, it gets an empty memfd and fails with ESTALE.
inline constexpr u32 kPostReopen = OMIG_NUMBER(pseudo_call, 0x10010);
inline constexpr u32 kPostDuplicate = OMIG_NUMBER(pseudo_call, 0x10011);    // It is dup3 to a number that is free.
inline constexpr u32 kPostSkipEntries = OMIG_NUMBER(pseudo_call, 0x10012);  // It reads a directory to its end.
inline constexpr u32 kPostToPipe = OMIG_NUMBER(pseudo_call, 0x10013);       // It is a write that raises no SIGPIPE.
inline constexpr u32 kPostWarning = OMIG_NUMBER(pseudo_call, 0x10014);      // Its bytes go to the standard error.
// The relay takes the rules of that Landlock ruleset. The second argument has the flags of landlock_restrict_self.
inline constexpr u32 kPostRestrict = OMIG_NUMBER(pseudo_call, 0x10015);

// Call::flags.

// A read or write that was aborted before it ran is tried once without blocking.
inline constexpr u32 kCallProbeOnNotRun = OMIG_BIT(call_flag, 0);
// After EPIPE the engine takes the SIGPIPE that the kernel has queued, and says so in the reply.
inline constexpr u32 kCallWantsSigpipe = OMIG_BIT(call_flag, 1);
// SIGTTOU, or SIGTTIN for a read, has its default action during the call. Only hosts before 0.3.0 send it.
inline constexpr u32 kCallStopsInBackground = OMIG_BIT(call_flag, 2);
inline constexpr u32 kCallUnanswered = OMIG_BIT(call_flag, 3);
// The call does not run if the process would have to be in its terminal's foreground for it.
inline constexpr u32 kCallMindsBackground = OMIG_BIT(call_flag, 4);
// How a signal ends the call depends on its first argument's SO_RCVTIMEO, or SO_SNDTIMEO. See kReplyTimesOut.
inline constexpr u32 kCallTimesIn = OMIG_BIT(call_flag, 5);
inline constexpr u32 kCallTimesOut = OMIG_BIT(call_flag, 6);
// A call with none of these four has a side effect, after which an older checkpoint cannot be resumed.
inline constexpr u32 kCallHarmless = OMIG_BIT(call_flag, 7);
inline constexpr u32 kCallReads = OMIG_BIT(call_flag, 8);    // It moves the position of its first argument.
inline constexpr u32 kCallOpens = OMIG_BIT(call_flag, 9);    // It makes a descriptor that is only read.
inline constexpr u32 kCallCloses = OMIG_BIT(call_flag, 10);  // It closes its first argument.
// The sixth argument points to a Description (describe.h), which the engine fills in after the call has succeeded. It
// is of the call's result for open and openat, and of the first argument for all other calls.
inline constexpr u32 kCallDescribes = OMIG_BIT(call_flag, 11);
// In the checkpoint the thread is about to make this very call. The engine enters the result and the output there, so
// the call is no side effect. See completion.h.
inline constexpr u32 kCallCompletes = OMIG_BIT(call_flag, 13);
// The engine reads the range of a pread64 again, through the room at the fifth argument. The sixth points to a u64,
// which gets the count of the range's first bytes that both reads agree on. If they also agree on the file's end, that
// is the length of the range. See kRereadBytes in describe.h.
inline constexpr u32 kCallRereads = OMIG_BIT(call_flag, 14);
// The call queues a signal that is older than those which are pending. Released engines ignore this.
inline constexpr u32 kCallRequeues = OMIG_BIT(call_flag, 15);

// Reply::flags.

inline constexpr u32 kReplyNotRun = OMIG_BIT(reply_flag, 0);        // The call never began, and has no result.
inline constexpr u32 kReplySigpipe = OMIG_BIT(reply_flag, 1);       // The caller is due a SIGPIPE.
inline constexpr u32 kReplyAborted = OMIG_BIT(reply_flag, 2);       // The host's abort has caused the -EINTR.
inline constexpr u32 kReplyInBackground = OMIG_BIT(reply_flag, 3);  // kCallMindsBackground has kept it from running.
// With kReplyAborted: the socket has a timeout, so the result is EINTR even under SA_RESTART.
inline constexpr u32 kReplyTimesOut = OMIG_BIT(reply_flag, 4);
inline constexpr u32 kReplySigxfsz = OMIG_BIT(reply_flag, 5);    // The caller is due a SIGXFSZ.
inline constexpr u32 kReplyPastImage = OMIG_BIT(reply_flag, 6);  // There was a side effect since the last checkpoint.

// ThreadExtra::able: what an engine knows beyond its version.

inline constexpr u32 kAbleToStage = OMIG_BIT(ability, 0);  // It knows Type::stage.
// It keeps close, close_range, dup2 and dup3 away from its own descriptors. For other engines the host does that, which
// knows only where they may be (Hello::guard_first).
inline constexpr u32 kAbleToHide = OMIG_BIT(ability, 1);
inline constexpr u32 kAbleToBeLate = OMIG_BIT(ability, 2);    // It takes a whole Stop, and not only its first word.
inline constexpr u32 kAbleToDescribe = OMIG_BIT(ability, 3);  // It knows kCallDescribes.
// Its signal link takes Type::write_memory, and Type::call for munmap. Neither is answered.
inline constexpr u32 kAbleToUpdate = OMIG_BIT(ability, 4);
inline constexpr u32 kAbleToUseIpv6 = OMIG_BIT(ability, 10);    // It links to IPv6 addresses, and takes an Ipv6Relink.
inline constexpr u32 kAbleToTakePages = OMIG_BIT(ability, 12);  // It knows kWritePages and kDigestPages.
inline constexpr u32 kAbleToReadPins = OMIG_BIT(ability, 20);   // Its signal link takes kReadPin.
inline constexpr u32 kAbleToPost = OMIG_BIT(ability, 22);       // It knows kPosts, kFence and kReadFileCall.
inline constexpr u32 kAbleToRecover = OMIG_BIT(ability, 24);    // It knows kCallCompletes and kBeginStageCall.
// It knows kDigestFileCall and kCallRereads, and takes a kPostToPipe of more than PIPE_BUF.
inline constexpr u32 kAbleToDigestFiles = OMIG_BIT(ability, 25);
// It knows the accesses for semaphores, and takes Access::post_semaphore as a posted kAccessCall too.
inline constexpr u32 kAbleToUseSemaphores = OMIG_BIT(ability, 26);
// A new thread has its socket before Type::new_thread is answered, so several can be asked for together.
inline constexpr u32 kAbleToBatchThreads = OMIG_BIT(ability, 27);
inline constexpr u32 kAbleToReplaceThreads = OMIG_BIT(ability, 28);  // It knows kReplaceThread.
inline constexpr u32 kAbleToRestrict = OMIG_BIT(ability, 29);        // It knows kPostRestrict, and has a broker.

// Today's engine announces these.
inline constexpr u32 kAllAbilities = kAbleToStage | kAbleToHide | kAbleToBeLate | kAbleToDescribe | kAbleToUpdate |
                                     kAbleToUseIpv6 | kAbleToTakePages | kAbleToReadPins | kAbleToPost |
                                     kAbleToRecover | kAbleToDigestFiles | kAbleToUseSemaphores | kAbleToBatchThreads |
                                     kAbleToReplaceThreads | kAbleToRestrict;

// EngineHead::abilities: what a mover must know before the move.

inline constexpr u64 kAbleToAccess = OMIG_BIT(head_ability, 0);  // It knows kAccessCall and kRobustCall.
// It has kAbleToRecover, and knows Anchor::protection.
inline constexpr u64 kAbleToLeaveProtected = OMIG_BIT(head_ability, 1);
inline constexpr u64 kAbleToBatchAtHome = OMIG_BIT(head_ability, 2);  // It has EngineHead::home_batch.
inline constexpr u64 kAbleToUseBroker = OMIG_BIT(head_ability, 3);    // homed connects the links that it may not.

// Only release 0.2.0 uses these.
inline constexpr u32 kRetired[] = {OMIG_NUMBER(pseudo_call, 0x10002), OMIG_BIT(call_flag, 12), OMIG_BIT(ability, 5),
                                   OMIG_BIT(ability, 21)};

#undef OMIG_BIT
#undef OMIG_NUMBER

}  // namespace omig::wire
