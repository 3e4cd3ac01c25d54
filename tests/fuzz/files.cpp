// SPDX-License-Identifier: Apache-2.0
// The messages of the file layer that a host takes: the file server's items, and the replies to posted calls.
#include <sys/syscall.h>

#include "homed/host/files/descriptor_table.h"
#include "homed/host/fileserver/access_list.h"
#include "tests/fuzz/fuzz.h"

namespace omig::host {
namespace {

const fuzz::Goals file_goals{"a link followed", "a listing", "a block", "a descriptor", "a late error"};

void walk_everywhere(const NameTree& tree, const std::string& path) {
  for (const Need need : {Need::attributes, Need::listing}) {
    const Walk walk = tree.walk({}, path, true, need);
    if (walk.outcome != Walk::Outcome::found) continue;
    CLAIM(!walk.node->is_dropped);
    file_goals.reached("a link followed", walk.links > 0);
    tree.walk(walk.node, "../x", true, need);
    if (u64 position = 0; file_goals.reached("a listing", walk.listing != nullptr))
      CLAIM(walk.listing->entries(0, 100, &position).size() <= 100);
    for (const auto& [number, slot] : walk.node->blocks)
      if (const Block block = slot.bytes.lock(); file_goals.reached("a block", block != nullptr))
        CLAIM(block->size() == std::min(kBlockBytes, walk.node->size() - number * kBlockBytes));
  }
}

void use_descriptors(const NameMessage& items) {
  Outbox outbox(0, {[](u64, std::span<const u8>) { return true; }, [](const std::function<void()>&) {}});
  DescriptorTable table(outbox);
  for (int round = 0; round < 2; ++round) {
    table.adopt(table.version(), items.front().as<Membership>().value_or(Membership()), items);
    const std::optional<HomeFd> copy = table.duplicate(HomeFd{0}, 0, false);
    if (!file_goals.reached("a descriptor", copy.has_value())) continue;
    table.post_change(table.find(*copy), {SYS_write});
    outbox.on_reply(outbox.flush(true), Argument::text(items.back().data).input);
    const int error = table.find(*copy)->take_late_error();
    CLAIM(error >= 0 && error < 4'096);
    file_goals.reached("a late error", error != 0);
    table.close(HomeFd{0});
  }
}

}  // namespace
}  // namespace omig::host

extern "C" int LLVMFuzzerTestOneInput(const omig::u8* data, size_t bytes) {
  using namespace omig::host;
  const std::string_view text(reinterpret_cast<const char*>(data), bytes);
  const std::optional<NameMessage> items = decode_items(text);
  if (!items || items->empty()) return 0;
  CLAIM(encode_items(*items) == text);
  NameTree tree;
  for (const NameItem& item : *items) {
    tree.apply(item);
    walk_everywhere(tree, item.path);
  }
  use_descriptors(*items);
  AccessList list;
  list.add_encoded(text);
  for (auto at = list.begin(); at < list.end(); ++at) CLAIM(list.find(list.at(at).kind, list.at(at).path) == at);
  return 0;
}
