// SPDX-License-Identifier: Apache-2.0
#include "lib/cluster/refusal.h"

namespace omig::cluster {
namespace {

// COMPATIBILITY: release 540c51f sends these refusals without a code. No other function may search a message.
ErrorCode code_of_legacy_text(std::string_view reason) {
  if (reason.starts_with("busy: vfork")) return ErrorCode::in_vfork;
  if (reason.starts_with("busy: ")) return ErrorCode::busy;
  if (reason.starts_with("no guest ") || reason == "it has ended" || reason == "it ended") return ErrorCode::no_guest;
  return error_code_named(code_of(unfit_for("", reason)));
}

}  // namespace

ErrorCode refusal_code(std::string_view name, std::string_view reason) {
  return name.empty() ? code_of_legacy_text(reason) : error_code_named(name);
}

UnfitFor unfit_for(ErrorCode code) { return unfit_for(name_of(code), ""); }

}  // namespace omig::cluster
