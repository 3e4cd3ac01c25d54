// SPDX-License-Identifier: Apache-2.0
#include "homed/host/files/name_tree.h"

#include <dirent.h>

#include <algorithm>
#include <climits>

#include "lib/os/proc.h"

namespace omig::host {

using Kind = NameItem::Kind;

struct NameNode : std::enable_shared_from_this<NameNode> {
  bool is_directory() const { return kind == Kind::present && S_ISDIR(attributes->status.stx_mode); }

  Kind kind = Kind::opaque;
  NameNode* parent = nullptr;
  u32 depth = 0;
  std::string path;
  std::unique_ptr<NameAttributes> attributes;  // Only one that is present has them.
  bool is_touched = false;                     // Its type and permissions still hold, but not its times and size.
  bool is_unlistable = false;
  bool is_read = false;  // A guest has read the directory's entries.
  bool is_surveyed = false;
  std::optional<std::chrono::steady_clock::time_point> confirmed_at = std::chrono::steady_clock::time_point();
  std::shared_ptr<const NameContent> content;
  time_t no_fetch_until = 0;
  std::string target;
  std::shared_ptr<const Listing> listing;
  std::map<std::string, std::shared_ptr<NameNode>, std::less<>> children;
};

namespace {

constexpr size_t kNameAt = offsetof(dirent64, d_name);

template <typename T>
T field_at(std::string_view bytes, size_t offset) {
  T value{};
  std::memcpy(&value, bytes.data() + offset, sizeof value);
  return value;
}

size_t entry_length(std::string_view entries) { return field_at<u16>(entries, offsetof(dirent64, d_reclen)); }

// Removes the first component from a path, with the slashes before it.
std::string_view take_component(std::string_view& path) {
  path.remove_prefix(std::min(path.find_first_not_of('/'), path.size()));
  const std::string_view name = path.substr(0, path.find('/'));
  path.remove_prefix(name.size());
  return name;
}

Walk failing(int error) { return {.outcome = Walk::Outcome::error, .error = error}; }

// Asks for as much of the rest as can be named without knowing what it is.
Walk missing(const NameNode* directory, std::string_view rest) {
  Walk miss{.outcome = Walk::Outcome::miss, .known = directory != nullptr ? directory->depth + 1 : 0};
  if (directory != nullptr && directory->depth > 0) miss.path = directory->path;
  for (auto name = take_component(rest); !name.empty() && name != ".."; name = take_component(rest))
    if (name != ".") miss.path.append("/").append(name);
  if (miss.path.empty()) miss.path = "/";
  return miss.path.size() < PATH_MAX ? miss : Walk{};
}

// Who has read a directory, or looked at a few of its entries, will probably look at more of them.
bool is_worth_a_survey(const NameNode& directory) {
  constexpr size_t kFew = 4;
  return !directory.is_surveyed && directory.listing && directory.listing->size() <= Listing::kMostSurveyedBytes &&
         (directory.is_read || directory.children.size() >= kFew);
}

// In such a directory fs.protected_symlinks decides whose links are followed.
bool is_shared_directory(const NameNode& directory) {
  constexpr unsigned kSticky = S_ISVTX | S_IWOTH;
  return (directory.attributes->status.stx_mode & kSticky) == kSticky;
}

// Goes from a directory to one of its entries. Returns the walk's result if it ends here.
std::optional<Walk> step(NameNode** node, std::string_view name, std::string_view from_name_on) {
  NameNode& directory = **node;
  if (const int error = directory.attributes->execute_error; error != 0)
    return error == EACCES ? failing(error) : Walk{};
  if (name == ".." && directory.parent != nullptr) *node = directory.parent;
  if (name == "." || name == "..") return std::nullopt;
  if (name.size() > NAME_MAX) return Walk{};
  const auto child = directory.children.find(name);
  if (child == directory.children.end()) {
    if (directory.listing && !directory.listing->contains(name)) return failing(ENOENT);
    if (!is_worth_a_survey(directory)) return missing(&directory, from_name_on);
    return Walk{.outcome = Walk::Outcome::miss, .question = Kind::survey, .path = directory.path};
  }
  if (child->second->kind != Kind::present) return child->second->kind == Kind::absent ? failing(ENOENT) : Walk{};
  *node = child->second.get();
  return std::nullopt;
}

// A directory that is described again keeps what is below it. If it is another one by now, the server drops it next.
void describe_node(std::shared_ptr<NameNode>& slot, NameNode* parent, const NameItem& item) {
  const std::optional<NameAttributes> attributes = item.as<NameAttributes>();
  if (item.kind == Kind::present && !attributes) return;
  const bool is_same = slot && slot->kind == Kind::present && item.kind == Kind::present &&
                       slot->attributes->status.stx_ino == attributes->status.stx_ino &&
                       slot->attributes->status.stx_mode == attributes->status.stx_mode;
  if (!is_same) slot = std::make_shared<NameNode>();
  slot->kind = item.kind;
  slot->parent = parent;
  slot->depth = parent != nullptr ? parent->depth + 1 : 0;
  slot->path = item.path;
  if (item.kind != Kind::present) return;
  slot->attributes = std::make_unique<NameAttributes>(*attributes);
  slot->is_touched = false;
  slot->target = item.data.substr(sizeof *attributes);
}

}  // namespace

std::shared_ptr<const Listing> Listing::parse(std::string bytes) {
  auto listing = std::make_shared<Listing>();
  listing->bytes_ = std::move(bytes);
  for (std::string_view rest = listing->bytes_; !rest.empty();) {
    const size_t length = rest.size() > kNameAt ? entry_length(rest) : 0;
    if (length <= kNameAt || length > rest.size()) return nullptr;
    const std::string_view padded = rest.substr(kNameAt, length - kNameAt);
    listing->names_.push_back(padded.substr(0, padded.find('\0')));
    rest.remove_prefix(length);
  }
  std::ranges::sort(listing->names_);
  return listing;
}

bool Listing::contains(std::string_view name) const { return std::ranges::binary_search(names_, name); }

std::string_view Listing::entries(size_t from, size_t room, u64* position) const {
  const std::string_view rest = std::string_view(bytes_).substr(from);
  size_t taken = 0;
  while (taken < rest.size() && taken + entry_length(rest.substr(taken)) <= room) {
    *position = field_at<u64>(rest, taken + offsetof(dirent64, d_off));
    taken += entry_length(rest.substr(taken));
  }
  return rest.substr(0, taken);
}

void NameTree::apply(const NameItem& item) {
  const bool describes = item.kind == Kind::present || item.kind == Kind::absent || item.kind == Kind::opaque;
  NameNode* parent = nullptr;
  std::shared_ptr<NameNode>* slot = &root_;
  std::string_view rest = item.path;
  std::string_view last;
  for (auto name = take_component(rest); !name.empty(); name = take_component(rest)) {
    if (!*slot || !(*slot)->is_directory()) return;
    parent = slot->get();
    last = name;
    const auto child = parent->children.find(name);
    if (child == parent->children.end()) {
      std::shared_ptr<NameNode> made;
      if (describes && rest.empty()) describe_node(made, parent, item);
      if (made) parent->children.emplace(name, std::move(made));
      return;
    }
    slot = &child->second;
  }
  if (describes) return describe_node(*slot, parent, item);
  if (item.kind == Kind::dropped && parent == nullptr) return clear();
  if (item.kind == Kind::dropped) return void(parent->children.erase(parent->children.find(last)));
  if (!*slot) return;
  NameNode& node = **slot;
  if (item.kind == Kind::content) return take_content(node, item);
  node.listing = item.kind == Kind::listing ? Listing::parse(item.data) : nullptr;
  node.is_unlistable = item.kind == Kind::unlistable;
  node.is_touched = node.is_touched || item.kind == Kind::touched;
}

void NameTree::take_content(NameNode& node, const NameItem& item) {
  const std::optional<NameContent> content = item.as<NameContent>();
  const bool is_settled = content && content->opened.is_settled();
  node.content = is_settled ? std::make_shared<const NameContent>(*content) : nullptr;
  if (!is_settled) node.no_fetch_until = time(nullptr) + kSettledAfterS;
  if (content && !content->opened.is_on_disk()) unsettled_devices_.insert(content->opened.stat().st_dev);
}

Walk NameTree::result_for(NameNode& node, Need need) const {
  if (need == Need::attributes && node.is_touched)
    return {.outcome = Walk::Outcome::miss, .known = node.depth, .path = node.path};
  node.is_read = node.is_read || need == Need::listing;
  if (need == Need::listing && (node.is_unlistable || !node.is_directory())) return {};
  if (need == Need::listing && !node.listing)
    return {.outcome = Walk::Outcome::miss, .question = Kind::list, .path = node.path};
  const struct statx& status = node.attributes->status;
  const time_t earliest = std::max<time_t>(node.no_fetch_until, status.stx_ctime.tv_sec + kSettledAfterS);
  return {.outcome = Walk::Outcome::found,
          .path = node.path,
          .name = node.weak_from_this(),
          .attributes = *node.attributes,
          .target = node.target,
          .listing = node.listing,
          .content = node.content,
          .may_fetch = S_ISREG(status.stx_mode) && node.attributes->read_error == 0 && time(nullptr) >= earliest &&
                       status.stx_size <= NameContent::kMostBytes && !unsettled_devices_.contains(device_of(status)),
          .confirmed_at = node.parent != nullptr ? node.parent->confirmed_at : std::nullopt};
}

void NameTree::note_confirmed(std::string_view directory,
                              std::optional<std::chrono::steady_clock::time_point> asked_at) {
  if (const std::shared_ptr<NameNode> node = walk({}, directory, false, Need::nothing).name.lock())
    node->confirmed_at = asked_at ? std::max(asked_at, node->confirmed_at) : std::nullopt;
}

void NameTree::note_surveyed(std::string_view directory) {
  if (const std::shared_ptr<NameNode> node = walk({}, directory, false, Need::nothing).name.lock())
    node->is_surveyed = true;
}

Walk NameTree::walk(const NameRef& start, std::string_view path, bool follows, Need need) const {
  constexpr int kMostLinks = 32;  // The kernel follows 40, and home says what happens near that.
  if (path.starts_with('/') && !root_) return missing(nullptr, path);
  NameNode* node = path.starts_with('/') ? root_.get() : start.lock().get();
  if (node == nullptr || node->kind != Kind::present) return {};
  std::string expanded;
  for (int links = 0; !path.empty();) {
    if (!node->is_directory()) return failing(ENOTDIR);
    const std::string_view from_name_on = path;
    const std::string_view name = take_component(path);
    if (name.empty()) break;
    if (std::optional<Walk> ended = step(&node, name, from_name_on)) return std::move(*ended);
    if (!S_ISLNK(node->attributes->status.stx_mode) || (path.empty() && !follows)) continue;
    if (++links > kMostLinks || node->parent == nullptr || is_shared_directory(*node->parent)) return {};
    expanded = node->target + std::string(path);
    path = expanded;
    node = path.starts_with('/') ? root_.get() : node->parent;
  }
  return result_for(*node, need);
}

}  // namespace omig::host
