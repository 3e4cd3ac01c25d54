// SPDX-License-Identifier: Apache-2.0
#include "lib/mfs/connection.h"

#include <climits>

#include "lib/link/keepalive.h"

namespace omig::mfs {
namespace {

constexpr milliseconds kLookEvery{200};

}  // namespace

Connection::Connection(const nlohmann::json& admission, milliseconds timeout, std::string_view node)
    : timeout_(timeout) {
  const auto at = Endpoint::parse(text_field(admission, "endpoint"));
  const auto ticket = at ? Ticket::from_json(admission.value("ticket", nlohmann::json())) : std::nullopt;
  std::string ignored;
  if (ticket) server_ = Conversation::call(*at, *ticket, timeout, &ignored);
  if (server_) set_keepalive(server_.fd());
  // The addresses alone could be those of a tunnel to another node.
  is_local_ = server_ && !node.empty() && node == text_field(admission, "node") && is_within_machine(server_.fd());
}

Reply Connection::call(const Call& call, IsAbandoned is_abandoned) {
  if (call.path.size() >= PATH_MAX) return {-ENAMETOOLONG};
  std::unique_lock lock(mutex_, std::defer_lock);
  while (!lock.try_lock_for(kLookEvery))
    if (is_abandoned()) return {-EINTR};
  while (unanswered_) {
    const bool opens = unanswered_->op == Op::open;
    const i64 result = receive(is_abandoned).result;
    if (unanswered_) return {-EINTR};
    if (opens && result > 0) send({.op = Op::close, .handle = static_cast<u32>(result)});
  }
  send(call);
  return receive(is_abandoned);
}

void Connection::send(const Call& call) {
  constexpr int kLongerForSync = 10;
  const CallHead head{call.op, call.handle, static_cast<u32>(call.path.size()), static_cast<u32>(call.data.size()),
                      call.args};
  const std::string bytes = std::string(reinterpret_cast<const char*>(&head), sizeof head) + call.path + call.data;
  const bool writes_back = call.op == Op::sync || call.op == Op::flush;
  if (server_.write(bytes.data(), bytes.size(), timeout_))
    unanswered_ = {call.op, writes_back ? kLongerForSync * timeout_ : timeout_};
  else
    server_.end();
}

Reply Connection::receive(IsAbandoned is_abandoned) {
  constexpr i64 kLastErrno = 511;
  if (!unanswered_) return {-EIO};
  ReplyHead answer{};
  size_t got = 0;
  while ((got = server_.read_some(&answer, sizeof answer, kLookEvery)) == 0 && errno == ETIMEDOUT &&
         (unanswered_->time_left -= kLookEvery) > milliseconds(0))
    if (is_abandoned()) return {-EINTR};
  const Op op = unanswered_->op;
  unanswered_.reset();
  if (got > 0 && server_.read(reinterpret_cast<char*>(&answer) + got, sizeof answer - got, timeout_) &&
      answer.result >= -kLastErrno && answer.result <= INT_MAX && answer.data_bytes <= kMostReplyBytes) {
    Reply reply{answer.result, std::string(answer.data_bytes, '\0')};
    used_at_ = std::chrono::steady_clock::now();
    if ((op == Op::open || op == Op::open_version) && reply.result > 0) ++open_files_;
    if (op == Op::close) --open_files_;
    if (server_.read(reply.data.data(), reply.data.size(), timeout_)) return reply;
  }
  server_.end();
  return {-EIO};
}

std::vector<std::string> Connection::read_blocks(u32 handle, u64 from, u64 bytes, u64 block_bytes) {
  std::vector<std::string> blocks;
  if (is_local_) {
    const std::lock_guard lock(mutex_);
    const CallHead head{Op::read_plain, handle, 0, 0, {from, bytes}};
    bool is_whole = server_.write(&head, sizeof head, timeout_);
    for (; is_whole && bytes > 0; bytes -= blocks.back().size()) {
      std::string& block = blocks.emplace_back(std::min(bytes, block_bytes), '\0');
      is_whole = read_exactly(server_.fd(), block.data(), block.size(), timeout_);
    }
    if (!is_whole) server_.end();
  }
  // After a plain read this asks for nothing, and only has the version compared.
  const Reply reply = call({.op = Op::read, .args = {from, bytes}, .handle = handle});
  if (reply.result != 0 || reply.data.size() != bytes) return {};
  for (u64 at = 0; at < bytes; at += block_bytes) blocks.emplace_back(reply.data, at, block_bytes);
  return blocks;
}

bool Connection::is_usable() {
  const std::unique_lock lock(mutex_, std::try_to_lock);
  if (!lock) return true;
  return server_ && !server_.has_peer_closed() &&
         (open_files_ > 0 || std::chrono::steady_clock::now() - used_at_ < kIdleLimit / 2);
}

}  // namespace omig::mfs
