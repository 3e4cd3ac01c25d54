// SPDX-License-Identifier: Apache-2.0
// glibc's streams do not call `read` and `write` by name. So where `fread`, `fwrite` or `fflush` is about to fill or
// empty a buffer, these wrappers do that by a direct call, and leave the stream as glibc would have. They use the
// fields of FILE, which are part of glibc's ABI. All else, and whatever cannot be done so, is left to the real
// functions.
#include <sys/types.h>
// This needs size_t. All of <stdio.h> would declare the functions that are defined here.
#include <bits/types/struct_FILE.h>

#include "preload/delegated_calls.h"
#include "preload/next_function.h"

// NOLINTBEGIN(bugprone-reserved-identifier,readability-identifier-naming): These are the C library's names.
extern "C" {
[[gnu::weak]] extern const char _IO_file_jumps;
[[gnu::weak]] void __chk_fail();
}
// NOLINTEND(bugprone-reserved-identifier,readability-identifier-naming)

namespace omig {
namespace {

using Stream = _IO_FILE;
using Transfer = u64(char* bytes, u64 size, u64 count, Stream* stream);

constexpr int kUnbuffered = 0x2, kNoReads = 0x4, kInBackup = 0x100, kLineBuffered = 0x200, kPutting = 0x800,
              kAppending = 0x1000, kEnded = _IO_EOF_SEEN | _IO_ERR_SEEN;

Next<Transfer> next_fread{"fread"}, next_fread_unlocked{"fread_unlocked"};
Next<Transfer> next_fwrite{"fwrite"}, next_fwrite_unlocked{"fwrite_unlocked"};
Next<int(Stream*)> next_fflush{"fflush"};

u64 buffer_bytes(const Stream& stream) { return stream._IO_buf_end - stream._IO_buf_base; }

// Returns true for a fully buffered stream of bytes on a descriptor, which no other thread can use meanwhile.
bool is_plain(const Stream& stream, int direction) {
  constexpr int kState = kUnbuffered | kInBackup | kLineBuffered | kPutting | kEnded;
  constexpr u64 kLeastBufferBytes = 128;  // glibc does not keep to whole blocks below this.
  const void* const functions = *reinterpret_cast<const void* const*>(&stream + 1);
  return has_one_thread() && functions == &_IO_file_jumps && (stream._flags & kState) == direction &&
         stream._mode <= 0 && stream._IO_save_base == nullptr && stream._markers == nullptr &&
         stream._cur_column == 0 && buffer_bytes(stream) >= kLeastBufferBytes;
}

u64 receive(Stream& stream, char* bytes, u64 count) {
  const long got = read_directly(stream._fileno, bytes, count);
  if (got <= 0) return 0;
  if (stream._offset >= 0) stream._offset += got;
  return got;
}

bool send(Stream& stream, const char* bytes, u64 count) {
  if (write_directly(stream._fileno, bytes, count) <= 0) return false;
  if ((stream._flags & kAppending) != 0) stream._offset = -1;
  if (stream._offset >= 0) stream._offset += static_cast<i64>(count);
  return true;
}

// glibc uses up the buffer, reads whole blocks past it, and fills it for the rest. Returns the bytes that are done.
u64 begin_read(char* bytes, u64 count, Stream& stream) {
  if (!next_fread.is_glibcs() || !is_plain(stream, 0) || (stream._flags & kNoReads) != 0) return 0;
  const u64 buffered = next_fread.get()(bytes, 1, stream._IO_read_end - stream._IO_read_ptr, &stream);
  stream._IO_read_base = stream._IO_read_ptr = stream._IO_read_end = stream._IO_buf_base;
  stream._IO_write_base = stream._IO_write_ptr = stream._IO_write_end = stream._IO_buf_base;
  const u64 rest = (count - buffered) % buffer_bytes(stream);
  u64 done = buffered + receive(stream, bytes + buffered, count - buffered - rest);
  // If this traps, the host fills its window again, and the rest can come from there.
  if (done + rest < count && (done - buffered) % buffer_bytes(stream) == 0)
    done += next_fread.get()(bytes + done, 1, count - rest - done, &stream);
  // Whole blocks leave a stream without an orientation. It gets one when glibc fills its buffer for the first time.
  if (rest != 0 && done + rest == count && stream._IO_read_end == stream._IO_buf_base && stream._mode < 0)
    stream._IO_read_end += receive(stream, stream._IO_buf_base, buffer_bytes(stream));
  return done;
}

// Returns true if glibc would write the buffer from its start, without a seek.
bool is_filling(const Stream& stream) {
  const char* const buffer = stream._IO_buf_base;
  return is_plain(stream, kPutting) && stream._IO_write_base == buffer && stream._IO_read_end == buffer &&
         stream._IO_write_end == stream._IO_buf_end;
}

// glibc fills the buffer, writes it, writes whole blocks past it, and buffers the rest. Returns the bytes that are
// done.
u64 begin_write(char* bytes, u64 count, Stream& stream) {
  const char* const buffer = stream._IO_buf_base;
  if (!next_fwrite.is_glibcs() || !is_filling(stream)) return 0;
  const u64 buffered = next_fwrite.get()(bytes, 1, stream._IO_write_end - stream._IO_write_ptr, &stream);
  if (!send(stream, buffer, buffer_bytes(stream))) return buffered;
  stream._IO_write_ptr = stream._IO_buf_base;
  const u64 blocks = (count - buffered) / buffer_bytes(stream) * buffer_bytes(stream);
  if (blocks == 0 || send(stream, bytes + buffered, blocks)) return buffered + blocks;
  stream._IO_write_end = stream._IO_write_ptr;  // Without room, glibc writes those blocks at once and resets this.
  return buffered;
}

// The first step may meet an end or an error that would not come again, such as EINTR, so that ends the call.
[[gnu::noinline]] u64 in_two_steps(char* bytes, u64 size, u64 count, Stream* stream, decltype(begin_read) begin,
                                   Transfer* next) {
  const u64 all = size * count;
  const int ends_before = stream->_flags & kEnded;
  u64 done = begin(bytes, all, *stream);
  if ((stream->_flags & kEnded) == ends_before) done += next(bytes + done, 1, all - done, stream);
  return done == all ? count : done / size;
}

// Programs make millions of these calls, also at home, so the usual way is short. With no bytes, glibc does not look
// at the stream.
[[gnu::always_inline]] inline u64 read_with(Next<Transfer>& next, char* bytes, u64 size, u64 count, Stream* stream) {
  if (next.is_glibcs() && size * count != 0 &&
      size * count > static_cast<u64>(stream->_IO_read_end - stream->_IO_read_ptr) && may_be_delegated(stream->_fileno))
    return in_two_steps(bytes, size, count, stream, begin_read, next.get());
  return next.get()(bytes, size, count, stream);
}

[[gnu::always_inline]] inline u64 write_with(Next<Transfer>& next, char* bytes, u64 size, u64 count, Stream* stream) {
  if (next.is_glibcs() && size * count != 0 &&
      size * count > static_cast<u64>(stream->_IO_write_end - stream->_IO_write_ptr) &&
      has_write_channel(stream->_fileno))
    return in_two_steps(bytes, size, count, stream, begin_write, next.get());
  return next.get()(bytes, size, count, stream);
}

}  // namespace

#pragma GCC visibility push(default)
extern "C" {

u64 fread(char* bytes, u64 size, u64 count, Stream* stream) {
  return read_with(next_fread, bytes, size, count, stream);
}

u64 fread_unlocked(char* bytes, u64 size, u64 count, Stream* stream) {
  return read_with(next_fread_unlocked, bytes, size, count, stream);
}

// NOLINTNEXTLINE(bugprone-reserved-identifier,readability-identifier-naming): This is `fread` under _FORTIFY_SOURCE.
u64 __fread_chk(char* bytes, u64 room, u64 size, u64 count, Stream* stream) {
  if (u64 all = 0; __builtin_mul_overflow(size, count, &all) || all > room) __chk_fail();
  return read_with(next_fread, bytes, size, count, stream);
}

u64 fwrite(char* bytes, u64 size, u64 count, Stream* stream) {
  return write_with(next_fwrite, bytes, size, count, stream);
}

// std::endl and Lua's print do this for each line.
int fflush(Stream* stream) {
  if (next_fflush.is_glibcs() && stream != nullptr && has_write_channel(stream->_fileno) && is_filling(*stream) &&
      send(*stream, stream->_IO_buf_base, stream->_IO_write_ptr - stream->_IO_buf_base))
    stream->_IO_read_base = stream->_IO_read_ptr = stream->_IO_write_ptr = stream->_IO_buf_base;
  return next_fflush.get()(stream);
}

// awk and sed write each separator by itself. Doing that as putc_unlocked does saves more than the wrapper costs them.
u64 fwrite_unlocked(char* bytes, u64 size, u64 count, Stream* stream) {
  if (next_fwrite_unlocked.is_glibcs() && size == 1 && count == 1 && stream->_mode < 0 &&
      (stream->_flags & kLineBuffered) == 0 && stream->_IO_write_ptr < stream->_IO_write_end) {
    *stream->_IO_write_ptr++ = *bytes;
    return 1;
  }
  return write_with(next_fwrite_unlocked, bytes, size, count, stream);
}
}
#pragma GCC visibility pop

}  // namespace omig
