// SPDX-License-Identifier: Apache-2.0
#include "homed/api/operation_table.h"

#include <algorithm>
#include <utility>

#include "homed/daemon.h"

namespace omig::api {

namespace {

awaitable<Json> ready(Json answer) { co_return answer; }

}  // namespace

Operation::Handler immediate(std::function<Json(const Request&)> function) {
  return [function = std::move(function)](const Request& request) { return ready(function(request)); };
}

Json refuse(ErrorCode code, std::string reason) { return refusal(std::move(reason), code); }

OperationTable::OperationTable(std::vector<Operation> operations, IsForeignProcess is_foreign_process)
    : operations_(std::move(operations)), is_foreign_process_(std::move(is_foreign_process)) {}

const Operation* OperationTable::find(const Json& body) const {
  const std::string op = text_field(body, "op");
  const auto found = std::ranges::find(operations_, std::string_view(op), &Operation::op);
  return found == operations_.end() ? nullptr : &*found;
}

std::optional<Json> OperationTable::refusal_of(const Request& request, const Operation* operation) const {
  using Level = Permission::Level;
  if (!request.body.is_object()) return refuse(ErrorCode::invalid, "malformed request");
  const Level level = operation != nullptr ? operation->permission.level : Level::user;
  if (level != Level::anyone && request.pid() != 0 && is_foreign_process_(request.pid(), request.asker))
    return refuse(ErrorCode::not_permitted, fmt::format("process {}: {}", request.pid(), kNotYours));
  if (operation == nullptr) return refuse(ErrorCode::unknown, "unknown request " + text_field(request.body, "op"));
  if (auto refused = operation->precondition ? operation->precondition(request) : std::nullopt) return refused;
  if (level == Level::administrator && !may_administer(request.asker.uid))
    return not_an_administrator(operation->permission.action);
  return std::nullopt;
}

awaitable<Json> OperationTable::call(const Request& request) const {
  const Operation* const operation = find(request.body);
  if (auto refused = refusal_of(request, operation)) co_return std::move(*refused);
  co_return co_await operation->handler(request);
}

i64 OperationTable::cost_ms(const Json& body) const {
  const Operation* const operation = find(body);
  return operation != nullptr && operation->cost_ms != nullptr ? operation->cost_ms(body) : kDefaultCost_ms;
}

}  // namespace omig::api
