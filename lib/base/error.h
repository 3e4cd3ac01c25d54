// SPDX-License-Identifier: Apache-2.0
// Errors that callers can act upon. Programs decide by the code; the message is for people only.
#pragma once

#include <array>
#include <cstdint>
#include <expected>
#include <string>
#include <string_view>
#include <utility>

namespace omig {

enum class ErrorCode : std::uint8_t {
  failed,             // No caller treats this cause specially.
  busy,               // The same request may succeed in a moment.
  in_vfork,           // Like busy: the guest waits for a child made by vfork, which ends within milliseconds.
  no_process,         // The process has ended, or is not known.
  no_guest,           // The host does not have this guest: it has ended, executed a program or moved.
  no_node,            // No node has this name or number.
  node_down,          // The node does not answer.
  not_permitted,      // The asker may not give this order.
  invalid,            // A value in the request makes no sense.
  unknown,            // The operation or setting does not exist.
  unfit,              // The target can take no process from this home.
  unfit_for_user,     // The target can take no process of this user.
  unfit_for_program,  // The target cannot take this process.
  not_now,            // The target lacks memory or has reached a limit.
  needs_ticket,       // There is no open connection to the target, and the order brought no ticket for one.
  needs_root,         // The user's own rights do not suffice to inspect the process.
  mappings_changed,   // A file was mapped between the offer and the freeze, so the move must begin again.
  file_changed,       // A mapped file was written between the offer and the freeze.
  no_engine,          // The process has no engine and cannot be given one. In the middle of an exec, that passes.
  stopped,            // The process is stopped by a signal.
  arrival_failed,     // The target broke the move off, or could not be reached.
  home_is_silent,     // The guest's home does not answer at present. This code does not leave its host.
};

struct Error {
  ErrorCode code = ErrorCode::failed;
  std::string message;
};

template <typename T = void>
using Expected = std::expected<T, Error>;

inline std::unexpected<Error> failure(ErrorCode code, std::string message) {
  return std::unexpected(Error{code, std::move(message)});
}
inline std::unexpected<Error> failure(std::string message) { return failure(ErrorCode::failed, std::move(message)); }
inline std::unexpected<Error> failure(Error error) { return std::unexpected(std::move(error)); }

// The names under which codes travel in JSON. Those that the control socket documents must never change.
inline constexpr std::array<std::pair<ErrorCode, std::string_view>, 20> kErrorCodeNames{{
    {ErrorCode::busy, "busy"},
    {ErrorCode::in_vfork, "in vfork"},
    {ErrorCode::no_process, "no process"},
    {ErrorCode::no_guest, "no guest"},
    {ErrorCode::no_node, "no node"},
    {ErrorCode::node_down, "node down"},
    {ErrorCode::not_permitted, "not permitted"},
    {ErrorCode::invalid, "invalid"},
    {ErrorCode::unknown, "unknown"},
    {ErrorCode::unfit, "unfit"},
    {ErrorCode::unfit_for_user, "unfit for user"},
    {ErrorCode::unfit_for_program, "unfit for program"},
    {ErrorCode::not_now, "not now"},
    {ErrorCode::needs_ticket, "needs ticket"},
    {ErrorCode::needs_root, "needs root"},
    {ErrorCode::mappings_changed, "mappings changed"},
    {ErrorCode::file_changed, "file changed"},
    {ErrorCode::no_engine, "no engine"},
    {ErrorCode::stopped, "stopped"},
    {ErrorCode::arrival_failed, "arrival failed"},
}};

// Returns an empty name for a code that does not travel.
constexpr std::string_view name_of(ErrorCode code) {
  for (const auto& [known, name] : kErrorCodeNames)
    if (known == code) return name;
  return "";
}

// A name from a newer release counts as ErrorCode::failed.
constexpr ErrorCode error_code_named(std::string_view name) {
  for (const auto& [code, known] : kErrorCodeNames)
    if (known == name) return code;
  return ErrorCode::failed;
}

}  // namespace omig
