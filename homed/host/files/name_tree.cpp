// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/name_tree.h"

#include <climits>

namespace omig::host {
namespace {

using Kind = NameItem::Kind;

constexpr u64 kRoomForStreams = 24 << 20;

u64 room_for_small_files() {
  static const u64 bytes = std::clamp<u64>(memory_now().total_bytes / 64, kRoomForStreams, 256 << 20);
  return bytes;
}

Walk failing(int error) { return {.outcome = Walk::Outcome::error, .error = error}; }

Walk absent_in(const NodePtr& directory, std::string_view name) {
  std::string path = directory->depth() > 0 ? directory->path : "";
  path.append("/").append(name);
  return {.outcome = Walk::Outcome::error, .error = ENOENT, .absent_path = std::move(path), .searched = directory};
}

Walk asking_at(const NodePtr& node, NameItem question) {
  return question.path.size() < PATH_MAX ? Walk{Walk::Outcome::miss, 0, node, std::move(question)} : Walk{};
}

// Asks for as much of the rest as can be named without knowing what it is.
Walk missing(const NodePtr& directory, std::string_view rest) {
  std::string path = directory && directory->depth() > 0 ? directory->path : "";
  for (auto name = take_component(rest); !name.empty() && name != ".."; name = take_component(rest))
    if (name != ".") path.append("/").append(name);
  return asking_at(directory,
                   NameItem::of(Kind::look_up, path.empty() ? "/" : path, directory ? directory->depth() + 1 : 0));
}

// In such a directory fs.protected_symlinks decides whose links are followed.
bool is_shared_directory(const NameNode& directory) {
  constexpr unsigned kSticky = S_ISVTX | S_IWOTH;
  return (directory.attributes.status.stx_mode & kSticky) == kSticky;
}

// A shared file system may fold case or have hidden names.
bool listing_rules_out(const NameNode& directory, std::string_view name) {
  if (directory.attributes.is_shared != 0 || std::ranges::count(kUnlistedNames, name) != 0) return false;
  if (directory.listing) return !directory.listing->contains(name);
  return directory.former && !directory.former->listing->contains(name) && !directory.former->changed.contains(name);
}

// The item is about to replace or end the directory's listing.
void update_former_listing(NameNode& directory, const NameItem& item) {
  constexpr size_t kMostChanged = 1'024;
  const bool names_entry = item.kind == Kind::touched && !item.data.empty() && item.data.size() <= NAME_MAX;
  if (names_entry && directory.listing)
    directory.former = std::make_unique<FormerListing>(FormerListing{directory.listing});
  if (names_entry && directory.former && directory.former->changed.size() < kMostChanged)
    directory.former->changed.insert(item.data);
  else
    directory.former.reset();
}

// Goes from a directory to one of its entries. Returns the walk's result if it ends here.
std::optional<Walk> step(NodePtr& node, std::string_view name, std::string_view from_name_on,
                         std::vector<NodePtr>* shared) {
  if (const int error = node->attributes.execute_error; error != 0) return error == EACCES ? failing(error) : Walk{};
  if (name == ".." && !node->parent.expired()) node = node->parent.lock();
  if (name == "." || name == "..") return std::nullopt;
  if (name.size() > NAME_MAX ||
      (node->attributes.has_only_mounts != 0 && !node->target.contains(std::string("/").append(name) + '/')))
    return Walk{};
  const auto child = node->children.find(name);
  if (child == node->children.end())
    return listing_rules_out(*node, name) ? absent_in(node, name) : missing(node, from_name_on);
  if (shared != nullptr && node->attributes.is_shared != 0 && child->second->kind == Kind::absent)
    shared->push_back(child->second);
  if (child->second->kind != Kind::present) return child->second->kind == Kind::absent ? absent_in(node, name) : Walk{};
  node = child->second;
  return std::nullopt;
}

void drop_node(const NodePtr& node) {
  if (!node) return;
  node->is_dropped = true;
  for (const std::weak_ptr<Delegation>& each : std::exchange(node->delegations, {}))
    if (const auto delegation = each.lock()) delegation->revoke_file();
  for (const auto& [name, child] : std::exchange(node->children, {})) drop_node(child);
}

// What is described again keeps what is below it and in it. If it is another one by now, the server drops it next.
void describe_node(NodePtr& slot, const NodePtr& parent, const NameItem& item) {
  const auto attributes = item.kind == Kind::present ? item.as<NameAttributes>() : std::nullopt;
  if (!slot || !attributes || slot->attributes.status.stx_ino != attributes->status.stx_ino ||
      slot->attributes.status.stx_mode != attributes->status.stx_mode) {
    drop_node(slot);
    const Kind kind = item.kind == Kind::present && !attributes ? Kind::opaque : item.kind;
    slot = std::make_shared<NameNode>(NameNode{kind, item.path, attributes.value_or(NameAttributes()), parent});
    if (attributes) slot->target = item.data.substr(sizeof *attributes);
  } else if (slot->is_directory()) {
    slot->attributes = *attributes;
    slot->is_touched = false;
  }
}

Walk result_for(const NodePtr& node, Need need) {
  if (need == Need::attributes && node->is_touched)
    return asking_at(node, NameItem::of(Kind::look_up, node->path, node->depth()));
  if (need == Need::listing) {
    if (node->is_unlistable || !node->is_directory()) return {};
    node->note_listed();
    if (!node->listing) return asking_at(node, {Kind::list, node->path});
  }
  return {.outcome = Walk::Outcome::found, .node = node, .attributes = node->attributes, .listing = node->listing};
}

}  // namespace

void NameNode::note_listed() {
  if (std::exchange(is_listed, true)) return;
  ++listings;
  for (NodePtr at = parent.lock(); at; at = at->parent.lock()) ++at->listings;
}

NameTree::NameTree() : of_small_files_(room_for_small_files()), of_large_files_(kRoomForStreams) {}

void NameTree::clear() {
  drop_node(std::exchange(root_, nullptr));
  of_small_files_.clear();
  of_large_files_.clear();
}

void NameTree::keep(const NodePtr& file, u64 number, Block block, bool has_travelled) {
  pool_of(*file).keep({file, &file->blocks}, number, std::move(block), has_travelled);
}

// They give way well before the node would send programs away for lack of memory.
void NameTree::fit_pools_to(const Memory& memory) {
  constexpr u64 kShares = 16, kMostBytes = u64{2} << 30;
  const u64 spare = memory.free_bytes - std::min(memory.free_bytes, memory.total_bytes / 4);
  for (BlockPool* const pool : {&of_small_files_, &of_large_files_})
    pool->set_most_bytes(std::min({memory.total_bytes / kShares, spare, kMostBytes}));
}

void NameTree::apply(NameItem item, u64 request) {
  const bool describes = item.kind == Kind::present || item.kind == Kind::absent || item.kind == Kind::opaque;
  NodePtr parent;
  NodePtr* slot = &root_;
  std::string_view rest = item.path;
  std::string_view last;
  for (auto name = take_component(rest); !name.empty(); name = take_component(rest)) {
    if (!*slot || !(*slot)->is_directory()) return;
    parent = *slot;
    const auto child = parent->children.find(last = name);
    if (child == parent->children.end() && !(describes && rest.empty())) return;
    slot = child != parent->children.end() ? &child->second : &parent->children[std::string(name)];
  }
  if (describes) describe_node(*slot, parent, item);
  const NodePtr node = *slot;
  if (!node) return;
  if (describes || item.kind == Kind::confirmed) {
    node->confirmed = std::max(node->confirmed, request);
  } else if (item.kind == Kind::dropped) {
    drop_node(node);
    if (parent) parent->has_changed = true;
    parent ? void(parent->children.erase(parent->children.find(last))) : clear();
  } else if (item.kind == Kind::used) {
    if (const auto use = item.as<NameUse>()) use->apply_to(node->attributes.status);
  } else if (item.kind == Kind::content) {
    if (node->content.has_hash == 0) node->content = item.as<NameContent>().value_or(NameContent());
  } else if (item.kind == Kind::block) {
    const u64 at = item.as<u64>().value_or(1);
    if (at % kBlockBytes == 0 && at < node->size() &&
        item.data.size() - sizeof at == std::min(kBlockBytes, node->size() - at))
      keep(node, at / kBlockBytes, std::make_shared<const std::string>(std::move(item.data.erase(0, sizeof at))), true);
  } else {
    if (item.kind == Kind::listing && node->listing) return;  // Were it another, the server would say so next.
    update_former_listing(*node, item);
    node->listing = item.kind == Kind::listing ? Listing::parse(std::move(item.data)) : nullptr;
    node->is_unlistable = item.kind == Kind::unlistable;
    node->is_touched |= item.kind == Kind::touched;
    node->has_changed |= item.kind == Kind::touched;
  }
}

Walk NameTree::walk(const NameRef& start, std::string_view path, bool follows, Need need,
                    std::vector<NodePtr>* shared) const {
  constexpr int kMostLinks = 32;  // The kernel follows 40, and home says what happens near that.
  if (path.starts_with('/') && !root_) return missing(nullptr, path);
  NodePtr node = path.starts_with('/') ? root_ : start.lock();
  if (!node || node->is_dropped) return {Walk::Outcome::stale};
  if (node->kind != Kind::present) return {};
  std::string expanded;
  int links = 0;
  std::vector<NodePtr> detours;
  NodePtr last_link;
  const auto ending = [&](Walk result) {
    result.links = links;
    result.detours = std::move(detours);
    result.last_link = last_link;
    return result;
  };
  const auto note_node = [&] {
    if (shared != nullptr && node->attributes.is_shared != 0) shared->push_back(node);
  };
  note_node();
  while (!path.empty()) {
    if (!node->is_directory()) return failing(ENOTDIR);
    const std::string_view from_name_on = path;
    const std::string_view name = take_component(path);
    if (name.empty()) break;
    if (name == "..") detours.push_back(node);
    if (std::optional<Walk> ended = step(node, name, from_name_on, shared)) return ending(std::move(*ended));
    note_node();
    if (!node->is_link() || (path.empty() && !follows)) continue;
    if (++links > kMostLinks || is_shared_directory(*node->parent.lock())) return {};
    detours.push_back(node);
    if (path.empty() && !last_link) last_link = node;
    expanded = node->target + std::string(path);
    path = expanded;
    node = path.starts_with('/') ? root_ : node->parent.lock();
  }
  return ending(result_for(node, need));
}

}  // namespace omig::host
