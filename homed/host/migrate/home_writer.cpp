// SPDX-License-Identifier: Apache-2.0
#include "homed/host/migrate/home_writer.h"

#include <sys/syscall.h>

#include <cstring>

#include "homed/host/memory/page_target.h"

namespace omig::host {

std::vector<long> HomeWriter::call_all(const std::vector<DeputyCall>& calls) {
  if (!is_staging_) return deputy_.execute_all(calls);
  std::vector<long> results;
  results.reserve(calls.size());
  for (const DeputyCall& call : calls)
    results.push_back(stage({slot_}, encode_call(call.nr, call.arguments, deputy_.next_seq())) ? 0 : -EPIPE);
  return results;
}

long HomeWriter::first_error_of(const std::vector<DeputyCall>& calls) {
  for (const long result : call_all(calls))
    if (result < 0) return result;
  return 0;
}

void HomeWriter::try_call(u32 nr, std::initializer_list<Argument> arguments) {
  if (!is_staging_) return deputy_.post(nr, arguments);
  stage({slot_, 1}, encode_call(nr, arguments, deputy_.next_seq()));
}

bool HomeWriter::write(u64 address, std::span<u8> bytes) {
  // Home says now and then how far it is, so that a link that breaks meanwhile can be made again (sealed.h).
  constexpr u64 kMostUnheardBytes = 8 << 20;
  unheard_bytes_ += bytes.size();
  if (unheard_bytes_ >= kMostUnheardBytes) {
    unheard_bytes_ = 0;
    flush();
    deputy_.call(SYS_getppid, {});
  }
  struct Head {
    wire::Frame stage;
    wire::Staged staged;
    wire::Frame write;
    u64 address = 0;
  };
  static_assert(sizeof(Head) == 48 && sizeof(Head) <= kPageHeadroom, "as it is sent");
  Head head{{}, {slot_}, {wire::Type::write_memory, static_cast<u32>(sizeof address + bytes.size()), 0}, address};
  head.write.seq = deputy_.next_seq();
  head.stage = {wire::Type::stage, static_cast<u32>(sizeof head - sizeof head.stage + bytes.size()),
                deputy_.next_seq()};
  u8* const at = bytes.data() - sizeof head;
  std::memcpy(at, &head, sizeof head);
  const size_t skipped = is_staging_ ? 0 : offsetof(Head, write);
  return send({at + skipped, sizeof head - skipped + bytes.size()});
}

bool HomeWriter::stage_frame(u32 slot, wire::Type type, std::span<const u8> body) {
  const wire::Frame frame{type, static_cast<u32>(body.size()), deputy_.next_seq()};
  std::vector<u8> whole(sizeof frame + body.size());
  std::memcpy(whole.data(), &frame, sizeof frame);
  std::memcpy(whole.data() + sizeof frame, body.data(), body.size());
  return stage({slot}, whole);
}

bool HomeWriter::stage(const wire::Staged& staged, std::span<const u8> frame) {
  const wire::Frame head{wire::Type::stage, static_cast<u32>(sizeof staged + frame.size()), deputy_.next_seq()};
  return send(bytes_of(head)) && send(bytes_of(staged)) && send(frame);
}

// A checkpoint has hundreds of small frames, which travel together.
bool HomeWriter::send(std::span<const u8> bytes) {
  if (unsent_.size() + bytes.size() > wire::kMaxRecord && !flush()) return false;
  if (!is_staging_ || bytes.size() > wire::kMaxRecord) return deputy_.link().send(bytes.data(), bytes.size());
  unsent_.insert(unsent_.end(), bytes.begin(), bytes.end());
  return true;
}

bool HomeWriter::flush() {
  const bool is_sent = unsent_.empty() || deputy_.link().send(unsent_.data(), unsent_.size());
  unsent_.clear();
  return is_sent;
}

}  // namespace omig::host
