// SPDX-License-Identifier: Apache-2.0
#include "homed/host/receiver.h"

#include <fmt/format.h>
#include <poll.h>
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <sys/syscall.h>

#include <ranges>

#include "homed/host/fault.h"
#include "homed/host/memory/source.h"
#include "homed/host/migrate/extras.h"
#include "homed/host/net/descriptor_room.h"
#include "homed/host/platform/adaptation.h"
#include "homed/host/platform/guard_regions.h"
#include "homed/host/shared/replicas.h"
#include "homed/host/store/content_store.h"
#include "homed/process/movable.h"
#include "homed/process/named_files.h"
#include "lib/base/fields.h"
#include "lib/image/xsave.h"
#include "lib/os/pidfd.h"
#include "lib/os/proc.h"
#include "lib/os/same_cpu.h"
#include "lib/wire/versions.h"

namespace omig::host {
namespace {

std::unexpected<Error> broke_off() { return failure("the sending node broke off the move; see its host.log"); }
std::unexpected<Error> page_failure(const Conversation& source) {
  if (source.has_peer_closed()) return broke_off();
  return failure("the sending node broke off the move, or sent a page outside the process's memory");
}

// Returns what timens_offsets takes, or nothing if the guest's clocks are this node's.
std::string clock_offsets(const Uptime& ahead) {
  const auto line = [](const char* name, i64 ns) {
    const std::chrono::nanoseconds offset(ns);
    const auto seconds = std::chrono::floor<std::chrono::seconds>(offset);
    return fmt::format("{} {} {}\n", name, seconds.count(), (offset - seconds).count());
  };
  return ahead == Uptime{} ? "" : line("monotonic", ahead.monotonic_ns) + line("boottime", ahead.boottime_ns);
}

// A node of an earlier release may offer a program that writes to a named file through a mapping.
Expected<> check_no_named_segments(i32 pid, std::span<const image::File> files) {
  for (const image::File& file : files)
    if (file.segment == image::File::Segment::file && !is_jvm_counters(pid, file.path))
      return failure(fmt::format("shared writable mapping of {}, a file that other programs can open", file.path));
  return {};
}

// The host has a link and a status file open for each thread.
Expected<> check_room_for(const nlohmann::json& offer, size_t files, const std::string& node) {
  constexpr u64 kSpare = 64;
  constexpr u64 kThreadsOfHost = 24;
  constexpr u64 kSurelyAllowed = 4096;
  const u64 threads = field<u32>(offer, "threads", 1);
  const u64 mappings = field<u32>(offer, "mappings", 0) + kSpare;
  const auto refuse = [&](u64 needed, const char* what, u64 allowed, const char* limit) {
    return failure(ErrorCode::unfit_for_program, fmt::format("it needs {} {} on {}, which allows {}; raise {} there",
                                                             needed, what, node, allowed, limit));
  };
  if (rlimit limit{}; getrlimit(RLIMIT_NOFILE, &limit) == 0 && 2 * threads + files > limit.rlim_cur)
    return refuse(2 * threads + files, "descriptors", limit.rlim_cur, "homed's ulimit -Hn");
  if (!has_descriptors_for(2 * threads + files))
    return failure(ErrorCode::not_now, fmt::format("{} has too few descriptors left (homed's ulimit -Hn)", node));
  if (rlimit limit{}; getrlimit(RLIMIT_NPROC, &limit) == 0 && threads + kThreadsOfHost > limit.rlim_max)
    return refuse(threads + kThreadsOfHost, "threads", limit.rlim_max, "homed's ulimit -Hu");
  const u64 allowed = mappings > kSurelyAllowed ? leading_integer<u64>(read_file("/proc/sys/vm/max_map_count")) : 0;
  if (allowed != 0 && mappings > allowed) return refuse(mappings, "mappings", allowed, "vm.max_map_count");
  return {};
}

// Waits until the source says that the process has not left, or until `decided` is readable. A source that is gone says
// nothing.
bool is_called_off(Conversation& source, int decided) {
  constexpr milliseconds kOneMessage{2'000};
  std::array<pollfd, 2> waits{{{source.fd(), POLLIN, 0}, {decided, POLLIN, 0}}};
  while (poll(waits.data(), waits.size(), -1) < 0) {
  }
  const auto message = waits[1].revents == 0 ? source.receive(kMaxMessageBytes, kOneMessage) : std::nullopt;
  return message && message->is_object() && message->contains("called_off");
}

// Two of the source's files may be one here, as when a library was mapped again away. All their mappings then show as
// the last of the two (FileCatalogue::adopt), and home's mappings and pins must still match them on the return.
void merge_equal_files(std::span<const std::optional<FileId>> ids, image::Image* image) {
  std::map<FileId, i32> last;
  for (size_t i = 0; i < ids.size(); ++i)
    if (const std::optional<FileId>& id = ids[i]) last[*id] = static_cast<i32>(i);
  const auto merge = [&](i32* file) {
    const std::optional<FileId> id = *file >= 0 && *file < std::ssize(ids) ? ids[*file] : std::nullopt;
    if (id) *file = last.at(*id);
  };
  for (image::Vma& vma : image->home_vmas) merge(&vma.file);
  for (image::Pin& pin : image->pins) merge(&pin.file);
}

}  // namespace

Expected<> check_can_live_here(const MoveRequest& request, const std::string& node, bool mixed_cpus) {
  if (!wire::kSpoken.has(request.version)) return failure(ErrorCode::unfit_for_program, wire::version_mismatch(node));
  if (request.platform.machine) return {};  // Adaptation::negotiate decides.
  if (const auto why = why_unfit(request.platform, Platform::here(), node, mixed_cpus))
    return failure(ErrorCode::unfit, *why);
  return {};
}

Expected<Arrived> Receiver::run(Families* families, std::shared_ptr<Ring> ring) {
  ring_ = std::move(ring);
  families_ = families;
  Expected<> received;
  try {
    received = welcome().and_then([&] { return restore(); }).and_then([&] { return commit(); });
  } catch (const std::exception& error) {  // Restore reports its failures in this way.
    received = failure(error.what());
  }
  if (received) return std::move(arrived_);
  if (!has_guest_died()) return failure(received.error());
  return failure(
      fmt::format("the guest was killed on {} while it arrived, probably for lack of memory (see dmesg there)",
                  visit_.facts().node));
}

// One that was just killed may need a moment to be gone.
bool Receiver::has_guest_died() const {
  constexpr int kMomentMs = 100;
  const pid_t pid = visit_.sandbox().guest();
  if (pid == 0) return false;
  const Fd guest = pidfd_of(pid);
  pollfd end{guest.get(), POLLIN, 0};
  return !guest || poll(&end, 1, is_still_frozen(pid) ? 0 : kMomentMs) == 1;
}

Expected<> Receiver::welcome() {
  const auto offer = source_.receive();
  if (!offer || !offer->is_object() ||
      !files_from_json(offer->value("files", nlohmann::json::array()), &arrived_.image.files))
    return failure("malformed move request");
  take_exact_paths(offer->value("exact_paths", nlohmann::json::array()), arrived_.image.files);
  if (auto room = check_room_for(*offer, arrived_.image.files.size(), visit_.facts().node); !room) return room;
  threads_ = field<u32>(*offer, "threads", 1);
  welcome_.remote_memory = welcome_.recovers = welcome_.memory_file = true;
  welcome_.borrows = !request_.borrowed.empty();
  welcome_.extras = field(*offer, "extras", false);
  // AES is used only if both processors have instructions for it.
  if (const wire::Cipher theirs{field<u32>(*offer, "stream", 0)}; theirs != wire::Cipher{})
    welcome_.stream = theirs == wire::Cipher::aes128_gcm ? best_cipher() : wire::Cipher::chacha20_poly1305;
  prepared_ = preparations_from_json(offer->value("prepare", nlohmann::json::array()));
  family_ = Family::from_offer(*offer);
  welcome_.relatives = welcome_.stream && families_ != nullptr && !family_.name.empty() &&
                       (!family_.shared.empty() || families_->find(family_.name));
  Adaptation& adaptation = *visit_.facts().adaptation;
  if (auto agreed = adaptation.negotiate(source_, request_, visit_.facts().node); !agreed) return agreed;
  visit_.set_clock_offsets(adaptation.ahead());
  if (adaptation.needs_proxy()) restore_.leave_vdso_aside();
  Expected<> ready = check_no_named_segments(request_.pid, arrived_.image.files).and_then([&] {
    return find_files(offer->value("versions", nlohmann::json()));
  });
  if (ready && !welcome_.relatives) ready = start_guest(nullptr);
  if (!ready) return ready;
  // The source may go on while the guest is being emptied.
  if (!source_.send(welcome_.to_json())) return broke_off();
  if (!welcome_.relatives) prepare_guest({});
  return {};
}

Expected<> Receiver::start_guest(GuestTemplate* origin) {
  auto fds = files_ | std::views::transform(&Fd::get) | std::ranges::to<std::vector>();
  const std::string offsets = clock_offsets(visit_.facts().adaptation->ahead());
  return visit_.sandbox().start_guest(HomeTid{request_.pid}, offsets, fds, origin);
}

void Receiver::prepare_guest(const Ranges& inherited) {
  restore_.prepare(inherited);
  restore_.make_ready(prepared_);
}

// This is the target's part of relatives.h.
Expected<> Receiver::start_among_relatives(PageStreamReader& stream) {
  const std::optional<PageDigests::Key> key = receive_digest_key(source_);
  if (!key) return broke_off();
  std::shared_ptr<GuestTemplate> origin = families_->find(family_.name);
  const bool is_first = !origin && (origin = families_->make_template(family_.shared));
  if (!source_.send({{"ok", true}, {"wants_shared", is_first}})) return broke_off();
  if (is_first) {
    if (stream.receive(origin->pid(), areas_of(family_.shared)) != StreamMark::round) return page_failure(source_);
    families_->add(family_.name, origin);
  }
  if (auto started = start_guest(origin.get()); !started) return started;
  const Ranges inherited = origin ? inheritable(*origin, prepared_) : Ranges();
  prepare_guest(inherited);
  const bool is_told = is_first ? acknowledge(false) : tell_digests(source_, *key, visit_.sandbox().guest(), inherited);
  return is_told ? Expected<>() : broke_off();
}

// Each file is this node's own copy, or one that the source sends now, or an empty one that the image fills.
Expected<> Receiver::find_files(const nlohmann::json& versions) {
  constexpr std::chrono::seconds kLongestCopying{30};  // The source hears nothing meanwhile, and gives up after 60 s.
  const auto deadline = std::chrono::steady_clock::now() + kLongestCopying;
  FileCatalogue catalogue(visit_.facts().store);
  const std::vector<image::File>& offered = arrived_.image.files;
  std::vector<size_t> wanted;
  for (const image::File& file : offered) {
    const size_t i = files_.size();
    const std::string version =
        versions.is_array() && i < versions.size() && versions[i].is_string() ? versions[i] : "";
    files_.push_back(catalogue.open_same(file, FileCatalogue::Reader::anybody, version));
    if (!files_.back() && FileCatalogue::can_be_sent(file)) wanted.push_back(i);
  }
  // Programs of one kind often arrive together. The first brings the libraries, and the others find them.
  static std::timed_mutex receiving;
  constexpr std::chrono::seconds kLongestTurn{20};
  std::unique_lock turn(receiving, std::defer_lock);
  if (!wanted.empty() && turn.try_lock_until(std::chrono::system_clock::now() + kLongestTurn))
    std::erase_if(wanted, [&](size_t i) {
      files_[i] = catalogue.open_same(offered[i], FileCatalogue::Reader::anybody);
      if (!files_[i]) files_[i] = catalogue.copy_own(offered[i], deadline);
      return files_[i].valid();
    });
  for (const Fd& file : files_) ++(file ? host_counters.cache_hits : host_counters.cache_misses);
  bool alive = wanted.empty() || source_.send({{"ok", true}, {"send", wanted}});
  for (const size_t i : wanted)
    if (alive) files_[i] = catalogue.receive(offered[i], source_, &alive);
  if (!alive) return broke_off();
  std::set<FileId> taken;
  for (size_t i = 0; i < files_.size(); ++i) {
    // Mappings are told apart by their inodes, so two equal files must not share one.
    if (struct stat same{}; fstat(files_[i].get(), &same) == 0 && !taken.emplace(same.st_dev, same.st_ino).second)
      files_[i].reset();
    welcome_.files_there.push_back(files_[i].valid());
    if (!files_[i]) files_[i] = empty_copy(offered[i].size_bytes);
    struct stat status{};
    const bool known = fstat(files_[i].get(), &status) == 0;
    arrived_.files.ids.push_back(known ? std::optional(id_in_maps(files_[i].get(), status)) : std::nullopt);
    arrived_.files.births.push_back(birth_of(files_[i].get()));
  }
  return {};
}

// A copy has only what is mapped of its file, and ends behind that: a fault is better than zeros that are not the
// file's.
Expected<std::vector<FilePlace>> Receiver::place_files() {
  image::Image& image = arrived_.image;
  for (const image::Vma& vma : image.vmas)
    if ((vma.flags & image::kRemote) != 0)
      image.files[static_cast<size_t>(vma.file)].segment = image::File::Segment::remote;
  std::vector<u64> ends(files_.size(), 0);
  for (const image::Vma& vma : image.vmas)
    if (const auto i = static_cast<size_t>(vma.file); vma.kind == image::VmaKind::file)
      ends[i] = std::max(ends[i], vma.offset + vma.bytes());
  std::vector<FilePlace> places;
  for (size_t i = 0; i < files_.size(); ++i) {
    if (welcome_.files_there[i]) {
      places.push_back(FilePlace::there);
    } else if (image.files[i].segment == image::File::Segment::remote) {
      if (!files_[i]) return failure("the target cannot allocate its shared memory");
      places.push_back(FilePlace::remote);
    } else if (image.files[i].segment != image::File::Segment::no) {
      if (!files_[i]) return failure("the target cannot allocate its shared memory");
      arrived_.files.segments[static_cast<i32>(i)] = std::move(files_[i]);
      places.push_back(FilePlace::segment);
    } else {
      if (files_[i] && ends[i] < image.files[i].size_bytes &&
          ftruncate(files_[i].get(), static_cast<off_t>(ends[i])) != 0)
        return failure(fmt::format("cannot size the copy of {}: {}", image.files[i].path, std::strerror(errno)));
      places.push_back(files_[i] ? FilePlace::empty : FilePlace::none);
    }
  }
  return places;
}

Expected<> Receiver::arm_borrowed_views() {
  if (request_.borrowed.empty()) return {};
  const std::vector<image::Vma>& vmas = arrived_.image.vmas;
  std::vector<LocalPages::View> views;
  for (const auto& [start, end] : request_.borrowed) {
    const auto vma = std::ranges::find(vmas, start, &image::Vma::start);
    if (vma == vmas.end() || vma->end != end || (vma->flags & image::kRemote) == 0 ||
        std::ranges::count(vmas, vma->file, &image::Vma::file) != 1)
      return failure(ErrorCode::busy, "busy: it has just changed its shared memory, try again");
    views.push_back({Range(start, end), vma->offset, std::move(files_[static_cast<size_t>(vma->file)])});
  }
  return LocalPages::arm(restore_.open_userfaultfd(), std::move(views)).transform([&](LocalPages pages) {
    arrived_.borrowed = std::move(pages);
  });
}

Expected<> Receiver::receive_ahead() {
  if (!welcome_.stream)
    return restore_.receive_ahead(source_) && acknowledge(threads_ == 1) ? Expected<>() : page_failure(source_);
  PageStreamReader stream(source_.fd(), ring_, StreamKey::of(source_, earlier_moves_, *welcome_.stream));
  if (welcome_.relatives)
    if (auto started = start_among_relatives(stream); !started) return started;
  const auto receive_round = [&] { return stream.receive(visit_.sandbox().guest(), restore_.ready_areas()); };
  std::optional<StreamMark> mark;
  restore_.populate_during([&] { mark = receive_round(); });
  for (; mark == StreamMark::round; mark = receive_round()) {
    fault_point("arrive-round");
    if (!source_.send({{"ok", true}})) return page_failure(source_);
  }
  return mark ? Expected<>() : page_failure(source_);
}

Expected<> Receiver::restore() {
  image::Image& image = arrived_.image;
  const u64 read_before = source_.bytes_read();
  if (auto received = receive_ahead(); !received) return received;
  // To stop and read very many threads takes the source longer than a peer is otherwise waited for. Their image is too
  // large to have come already with the last message.
  constexpr u64 kManyThreads = 256;
  constexpr int kLongFreezeMs = 50'000;
  if (pollfd more{source_.fd(), POLLIN, 0}; threads_ > kManyThreads) poll(&more, 1, kLongFreezeMs);
  if (!receive_image(source_, &image)) return broke_off();
  if (welcome_.extras) {
    const auto message = source_.receive();
    std::optional<image::Extras> extras = message ? extras_from_json(*message) : std::nullopt;
    if (!extras) return broke_off();
    image.extras = std::move(*extras);
  }
  if (image.header.pid != request_.pid)
    return failure("the target received a malformed image of it; see host.log there");
  const image::Account& account = image.header.account;
  for (const auto& [resource, soft] : {std::pair(RLIMIT_STACK, image.header.stack_limit_bytes),
                                       {RLIMIT_CPU, account.cpu_s.soft},
                                       {RLIMIT_DATA, account.data_bytes.soft},
                                       {RLIMIT_AS, account.address_space_bytes.soft}})
    if (auto allowed = check_node_allows(resource, soft, visit_.facts().node); !allowed) return allowed;
  const Expected<std::vector<FilePlace>> places = place_files();
  if (!places) return failure(places.error());
  merge_equal_files(arrived_.files.ids, &image);
  restore_.place(image, *places);
  fault_point("arrive-placed");
  Ranges guards;
  if (!restore_.receive_pages(source_, image, arrived_.files.segments, files_, &guards)) return page_failure(source_);
  arrived_.files.gaps = restore_.copy_gaps();
  if (auto armed = arm_borrowed_views(); !armed) return armed;
  // A guest can do without replicas, so a node without userfaultfd takes it all the same.
  const auto is_shared = [](const image::File& file) {
    return file.segment == image::File::Segment::remote && file.path != kLockedPath;
  };
  if (std::ranges::any_of(image.files, is_shared) || (request_.expects_sharing && arrived_.files.segments.empty()))
    if (auto pages = LocalPages::arm(restore_.open_userfaultfd(), views_to_replicate(image, files_)))
      arrived_.replicated = std::move(*pages);
  files_.clear();  // The guest maps them, so their memory counts as its own.
  if (!guards.empty()) image.header.advised = 1;
  if (auto adapted = adapt(guards); !adapted) return adapted;
  arrived_.tids = restore_.make_threads(image);
  fault_point("arrive-restored");
  // A source that keeps connections diverts the threads of a small program without waiting for this answer.
  constexpr u64 kSurelyEarlyBytes = 1U << 20;
  const bool is_small = !welcome_.stream && source_.bytes_read() - read_before <= kSurelyEarlyBytes;
  if (!acknowledge(welcome_.keeps && is_small)) return broke_off();
  return {};
}

bool Receiver::acknowledge(bool may_wait) {
  static const std::string ok = frame_json({{"ok", true}});
  return may_wait ? source_.write_later(ok.data(), ok.size()) : source_.write(ok.data(), ok.size());
}

Expected<> Receiver::adapt(const Ranges& guards) {
  if (auto installed =
          install_guards(visit_.sandbox().guest(), engine_, arrived_.image.vmas, guards, visit_.facts().node);
      !installed)
    return installed;
  return visit_.facts().adaptation->install(visit_.sandbox().guest(), engine_, restore_.aside(), &arrived_.image);
}

// If the mover has died before it diverted the threads, nobody will ever link. Diverted ones do so within milliseconds.
std::optional<Arrival> Receiver::await_link(wire::Role role, i32 tid) {
  constexpr milliseconds kLimit{15'000};
  constexpr milliseconds kWithoutMover{1'000};
  Patience patience(kLimit);
  std::optional<Arrival> link;
  patience.until([&](milliseconds slice) {
    link = visit_.door().wait(role, request_.pid, tid, slice);
    pollfd conversation{source_.fd(), POLLIN, 0};
    if (!link && poll(&conversation, 1, 0) > 0) patience.shorten(kWithoutMover);
    return link.has_value();
  });
  return link;
}

// What only a process at home can read about itself comes with its links.
Expected<> Receiver::take_links() {
  image::Image& image = arrived_.image;
  const bool from_home = image.header.actions_known == 0;
  std::optional<Arrival> ear = await_link(wire::Role::ear, 0);
  if (!ear) return failure("its deputy did not connect to the target");
  if ((ear->process.extended & image::kXsaveTiles) != 0)
    return failure("it has asked for AMX tiles (arch_prctl), which cannot be moved");
  if (from_home) std::ranges::copy(ear->process.actions, std::begin(image.header.actions));
  arrived_.ear = std::move(*ear);
  for (image::Thread& thread : image.threads) {
    std::optional<Arrival> link = await_link(wire::Role::thread, thread.tid);
    if (!link) return failure("a thread of its deputy did not connect to the target");
    if (from_home) {
      thread.clear_child_tid = link->thread.clear_child_tid;
      thread.altstack_sp = link->thread.altstack_sp;
      thread.altstack_bytes = link->thread.altstack_bytes;
      thread.altstack_flags = link->thread.altstack_flags;
    }
    arrived_.links.push_back(std::move(*link));
  }
  return {};
}

Expected<> Receiver::commit() {
  if (Expected<> linked = take_links(); !linked) return linked;
  const image::Image& image = arrived_.image;
  if (has_thread_state_in_remote_memory(image)) return failure("one of its threads has its stack in shared memory");
  {
    const SameCpu together(visit_.sandbox().guest());
    restore_.register_threads(image, arrived_.tids);
    arrived_.listener = restore_.install_filter(image, arrived_.replicated.has_value());
    restore_.load_registers(image, arrived_.tids);
  }
  restore_.end_first_thread(image, arrived_.listener);
  if (auto passed = visit_.facts().adaptation->await_clocks(image.header); !passed) return passed;
  fault_point("arrive-before-commit");
  if (!is_still_frozen(arrived_.tids.at(image.threads.front().tid)))
    return failure("it died while it arrived; see host.log on the target");
  arrived_.write_tracker = restore_.take_write_tracker();
  arrived_.job = request_.job;
  arrived_.home_keeps = request_.home_keeps;
  // As soon as `running` is sent the deputy may commit, and giving up would then lose the program. Only its answer or
  // the end of its link tells what has happened. If the network fails just now, it answers when that is back.
  arrived_.ear.link.await_decision();
  for (Arrival& arrival : arrived_.links) arrival.link.await_decision();
  if (!await_commit(arrived_.links.front().link)) return failure("its deputy did not confirm");
  return {};
}

// The source hears from the process itself if that has not left. It is listened to only if the deputy's answer is late
// or its connection has broken, because that takes another thread.
bool Receiver::await_commit(SealedLink& lead) {
  constexpr int kUsuallyWithinMs = 200;
  wire::Running running;
  visit_.facts().node.copy(running.node, sizeof running.node - 1);
  if (!send_frame(lead, wire::Type::running, 1, &running, sizeof running)) return false;
  wire::Reply reply;
  std::vector<u8> ignored;
  const auto is_confirmed = [&] {
    const bool confirmed = receive_reply(lead, 1, &reply, &ignored) && reply.ret == 0;
    arrived_.signals = reply.signals;
    return confirmed;
  };
  pollfd answer{lead.get(), POLLIN, 0};
  std::array<u8, sizeof(wire::Frame) + sizeof(wire::Reply)> whole{};
  if (poll(&answer, 1, kUsuallyWithinMs) == 1 && lead.peek(whole.data(), whole.size())) return is_confirmed();
  const Fd decided(eventfd(0, EFD_CLOEXEC));
  std::jthread listener;
  try {
    listener = std::jthread([&] {
      if (is_called_off(source_, decided.get())) lead.end();
    });
  } catch (const std::system_error&) {  // NOLINT(bugprone-empty-catch)
    // Without a thread the wait ends by its time limit.
  }
  const bool confirmed = is_confirmed();
  eventfd_write(decided.get(), 1);
  return confirmed;
}

}  // namespace omig::host
