// SPDX-License-Identifier: Apache-2.0
// A process arrives. The other half of depart.cpp and of Visit::go_on; the order of steps is theirs:
//   1. check that it can live here, see which of its files this node has, make an empty cell, answer;
//   2. the image comes and is put in place, answer "ready";
//   3. the deputies' links come; registrations, filter; `running` to the leader, whose answer is the commit;
//   4. say so, throw away home's copy of the memory (it is ours now), run.
// Any failure until the commit: the links are closed, the deputies go on at home as if nothing had been.
#include "homed/host/migrate/arrive.h"

#include <errno.h>
#include <fcntl.h>
#include <fmt/format.h>
#include <grp.h>
#include <poll.h>
#include <sys/eventfd.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <algorithm>
#include <stdexcept>

#include "homed/host/fault.h"
#include "homed/host/memory/restore.h"
#include "homed/host/ptrace/proc.h"
#include "homed/host/sandbox/walls.h"
#include "homed/host/visit.h"
#include "lib/base/fields.h"
#include "lib/base/paths.h"
#include "lib/base/patience.h"
#include "lib/cluster/unfit.h"
#include "lib/image/xsave.h"
#include "lib/wire/versions.h"

namespace omig::host {

using cluster::UnfitFor;

namespace {

constexpr milliseconds kLinkTimeout{15'000};
constexpr milliseconds kOrphanTimeout{1'000};   // with the mover dead; diverted threads link within milliseconds
constexpr uid_t kGuestUidBase = 1'900'000'000;  // kernel uids of guests under a root homed: nobody's, one per host

class Arriving {
 public:
  explicit Arriving(ArriveOptions options) : options_(std::move(options)) {}

  int run() {
    give_up_the_others();
    try {
      hear_request();
      check_request();
      prepare();
      receive();
      commit();
    } catch (const std::exception& error) {
      const std::string reason = guest_died() ? fmt::format(
                                                    "the guest was killed on {} while it arrived, probably for "
                                                    "lack of memory (see dmesg there)",
                                                    options_.node)
                                              : error.what();
      peer_.send({{"ok", false}, {"reason", reason}, {"code", code_}});
      fmt::print(stderr, "omig-host: {} of {} has not arrived: {}{}\n", field<i32>(options_.request, "pid", 0),
                 text_field(options_.request, "home"), reason,
                 reason == error.what() ? "" : fmt::format(" ({})", error.what()));
      return 1;
    }
    peer_.end();
    visit_->take_write_tracker(restore_->take_write_tracker());
    if (image_.header.actions_known == 0) {  // it comes from home itself
      visit_->take_pending_from_home(image_.pending);
      visit_->keep_or_discard_home_memory(image_.pending.empty());
    }
    visit_->run();
    return 0;
  }

 private:
  // One that was just killed may need a moment to be gone.
  bool guest_died() const {
    if (!visit_) return false;
    const Fd guest(static_cast<int>(syscall(SYS_pidfd_open, visit_->cell().guest, 0)));
    pollfd end{guest.get(), POLLIN, 0};
    return !guest || poll(&end, 1, 100) == 1;
  }

  void hear_request() {
    std::string error;
    peer_ = Conversation::answer(std::move(options_.socket), options_.ticket, kPeerTimeout, &error);
    if (!peer_) throw std::runtime_error(error);
    const auto request = peer_.receive();
    const auto understood = MoveRequest::from_json(request.value_or(nullptr), Uptime::now());
    if (!understood) throw std::runtime_error("malformed move request");
    request_ = *understood;
    if (request_.boot_id == boot_id()) request_.ahead = {};
  }

  // Not for a reason of the process': its node is to know that, and to try others.
  [[noreturn]] void refuse(UnfitFor whom, const std::string& reason) {
    code_ = cluster::code_of(whom);
    throw std::runtime_error(reason);
  }

  void check_request() {
    const nlohmann::json& promised = options_.request;
    const std::string& node = options_.node;
    if (request_.pid != field<i32>(promised, "pid", 0) || request_.home != text_field(promised, "home"))
      throw std::runtime_error("the ticket was for another process");
    code_ = text_field(promised, "refused_code");  // homed does not want it any more
    if (const std::string why = text_field(promised, "refused"); !why.empty()) throw std::runtime_error(why);
    if (!wire::kSpoken.has(request_.version)) refuse(UnfitFor::program, wire::version_mismatch(node));
    if (geteuid() != 0 && request_.uid != geteuid())
      refuse(UnfitFor::user, fmt::format("{} serves only user {}: its homed does not run as root", node, geteuid()));
    const bool mixed_cpus = field(promised, "mixed_cpus", false);
    if (const auto why = why_unfit(request_.platform, Platform::here(cpu_flags()), node, mixed_cpus))
      refuse(UnfitFor::everyone, *why);
  }

  void prepare() {
    const auto plan = peer_.receive();
    if (!plan || !files_from_json(plan->value("files", nlohmann::json::array()), &image_.files)) {
      throw std::runtime_error("malformed move request");
    }
    rlimit limit{};
    getrlimit(RLIMIT_NOFILE, &limit);
    limit.rlim_cur = limit.rlim_max;
    setrlimit(RLIMIT_NOFILE, &limit);
    FileCatalogue catalogue(options_.state_dir);
    CellRequest request;
    std::vector<Fd> found = find_files(catalogue);
    for (size_t i = 0; i < found.size(); ++i) {
      const image::File& file = image_.files[i];
      Fd fd = std::move(found[i]);
      there_.push_back(fd.valid());
      // Its bytes are shipped; that it is this file is remembered for the way home.
      if (!fd) fd = empty_copy(file.size_bytes);
      struct stat st {};
      const bool known = fd.valid() && fstat(fd.get(), &st) == 0;
      file_ids_.push_back(known ? std::optional<FileId>(id_in_maps(fd.get(), st)) : std::nullopt);
      request.files.push_back(fd.get());
      files_.push_back(std::move(fd));
    }
    VisitOptions visit;
    visit.state_dir = options_.state_dir;
    visit.node = options_.node;
    visit.address = options_.address;
    visit.moves = request_.moves + 1;
    visit.version = request_.version;
    visit.home_uid = request_.uid;
    visit.job = request_.job;
    visit.cpu_flags = request_.platform.cpu_flags;
    visit.home_name = request_.home;
    visit.monotonic_offset_ns = request_.ahead.monotonic_ns;
    visit.boottime_offset_ns = request_.ahead.boottime_ns;
    visit.token = peer_.link_token();
    head_ = load_engine_head(find_binary("omig-engine"));
    request.pid = request_.pid;
    request.clock_offsets = clock_offsets();
    const std::string state_file = fmt::format("{}/hosts/{}.json", options_.state_dir, getpid());
    mkdir((options_.state_dir + "/hosts").c_str(), 0700);
    const Fd state(open(state_file.c_str(), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600));
    const auto cannot_write = [&] {
      return std::runtime_error(fmt::format("{} cannot write {}: {}", options_.node, state_file, strerror(errno)));
    };
    if (!state) throw cannot_write();
    const CellFiles cell_files;
    drop_root();
    for (const Fd& group : options_.groups) request.groups.push_back(group.get());
    Cell cell;
    cell.create(request, cell_files);
    options_.groups.clear();
    visit_ = std::make_unique<Visit>(visit, std::move(cell), head_);
    give_up_calls();
    restore_ = std::make_unique<Restore>(visit_->cell(), head_);
    restore_->prepare();
    restore_->make_ready(preparations_from_json(plan->value("prepare", nlohmann::json::array())));
    const std::string token = hex_encode(visit.token.data(), visit.token.size());
    const std::string address = Endpoint{options_.address, 0}.address_text();
    const nlohmann::json self = {{"port", visit_->door().port()},
                                 {"token", token},
                                 {"pid", getpid()},
                                 {"address", address},
                                 {"home_node", visit.home_name}};
    const std::string text = self.dump() + "\n";
    if (write(state.get(), text.data(), text.size()) != static_cast<ssize_t>(text.size())) throw cannot_write();
    Welcome welcome{{options_.address, visit_->door().port()}, there_};
    if (!request_.exports_token) welcome.token = visit.token;
    if (!peer_.send(welcome.to_json())) throw std::runtime_error("the source broke off");
  }

  // This node's own copies, and what the source sends of those it has not got.
  std::vector<Fd> find_files(FileCatalogue& catalogue) {
    if (geteuid() == 0 && setgroups(0, nullptr) != 0)
      throw std::runtime_error(fmt::format("cannot drop root: {}", strerror(errno)));
    std::vector<Fd> found;
    nlohmann::json wanted = nlohmann::json::array();
    for (const image::File& file : image_.files) {
      found.push_back(catalogue.open_same(file, FileCatalogue::Reader::anybody));
      if (!found.back() && FileCatalogue::can_be_sent(file)) wanted.push_back(found.size() - 1);
    }
    if (wanted.empty()) return found;
    bool alive = peer_.send({{"ok", true}, {"send", wanted}});
    for (const auto& number : wanted) {
      const size_t i = number.get<size_t>();
      if (alive) found[i] = catalogue.receive(image_.files[i], peer_, &alive);
    }
    if (!alive) throw std::runtime_error("the source broke off");
    return found;
  }

  std::string clock_offsets() const {
    if (request_.ahead == Uptime{}) return "";
    const auto line = [](const char* name, i64 ns) {
      i64 seconds = ns / 1'000'000'000, rest = ns % 1'000'000'000;
      if (rest < 0) rest += 1'000'000'000, --seconds;
      return fmt::format("{} {} {}\n", name, seconds, rest);
    };
    return line("monotonic", request_.ahead.monotonic_ns) + line("boottime", request_.ahead.boottime_ns);
  }

  // A root homed's guests get a kernel uid that owns nothing (GUEST.md 7).
  static void drop_root() {
    if (geteuid() != 0) return;
    const rlimit ordinary{20, 20};  // down to nice 0 and no further: whoever was reniced at home may be so again
    setrlimit(RLIMIT_NICE, &ordinary);
    const auto become = [](uid_t id) { return setresgid(id, id, id) == 0 && setresuid(id, id, id) == 0; };
    constexpr uid_t kNobody = 65534;  // where few numbers are mapped (a container) visits share one
    if (!become(kGuestUidBase + static_cast<uid_t>(getpid())) && !(errno == EINVAL && become(kNobody))) {
      throw std::runtime_error(fmt::format("cannot drop root: {}", strerror(errno)));
    }
    prctl(PR_SET_DUMPABLE, 1);  // else the helper cannot write its own uid_map (GUEST.md 1.2)
  }

  FilePlace place_of(size_t i) {
    if (there_[i]) return FilePlace::there;
    if (image_.files[i].segment == image::File::Segment::no)
      return files_[i].valid() ? FilePlace::empty : FilePlace::none;
    if (!files_[i]) throw std::runtime_error("no memory for shared memory");
    segments_[static_cast<i32>(i)] = std::move(files_[i]);
    return FilePlace::segment;
  }

  // A copy of a file that is not here has what is mapped of it. Behind that it ends, for a fault is better than zeros
  // that are not the file's.
  void cut_copies() {
    std::vector<u64> ends(files_.size(), 0);
    for (const image::Vma& v : image_.vmas)
      if (v.kind == image::VmaKind::file)
        ends[static_cast<size_t>(v.file)] = std::max(ends[static_cast<size_t>(v.file)], v.offset + v.bytes());
    for (size_t i = 0; i < files_.size(); ++i) {
      const bool is_copy = !there_[i] && image_.files[i].segment == image::File::Segment::no && files_[i].valid();
      if (is_copy && ends[i] < image_.files[i].size_bytes &&
          ftruncate(files_[i].get(), static_cast<off_t>(ends[i])) != 0)
        throw std::runtime_error(fmt::format("ftruncate: {}", strerror(errno)));
    }
  }

  void receive() {
    if (!restore_->receive_ahead(peer_) || !peer_.send({{"ok", true}}))
      throw std::runtime_error("the source broke off, or a page did not fit");
    if (!receive_image(peer_, &image_)) throw std::runtime_error("the source broke off");
    if (image_.header.pid != request_.pid) throw std::runtime_error("malformed image");
    cut_copies();
    std::vector<FilePlace> places;
    for (size_t i = 0; i < files_.size(); ++i) places.push_back(place_of(i));
    restore_->place(image_, places);
    fault_point("arrive-placed");
    bool guards = false;
    if (!restore_->receive_pages(peer_, image_, segments_, files_, &guards))
      throw std::runtime_error("the source broke off, or a page did not fit");
    files_.clear();  // the guest maps them: their memory is its own business
    if (guards) image_.header.advised = 1;
    tids_ = restore_->make_threads(image_);
    fault_point("arrive-restored");
    if (!peer_.send({{"ok", true}})) throw std::runtime_error("the source broke off");
  }

  // The mover may be dead by now (its conversation ended): if that was before it diverted the threads, nobody will ever
  // link.
  std::optional<Arrival> wait_for_link(wire::Role role, i32 pid, i32 tid) {
    Patience patience(kLinkTimeout);
    std::optional<Arrival> link;
    bool mover_gone = false;
    patience.until([&](milliseconds slice) {
      link = visit_->door().wait(role, pid, tid, slice);
      pollfd conversation{peer_.fd(), POLLIN, 0};
      if (!mover_gone && poll(&conversation, 1, 0) > 0) {
        mover_gone = true;
        patience.shorten(kOrphanTimeout);
      }
      return link.has_value();
    });
    return link;
  }

  void commit() {
    const i32 pid = image_.header.pid;
    auto ear = wait_for_link(wire::Role::ear, pid, 0);
    if (!ear) throw std::runtime_error("its deputy did not link in");
    if ((ear->process.extended & image::kXsaveTiles) != 0)
      throw std::runtime_error("it has asked for AMX tiles (arch_prctl), and those are not carried");
    if (image_.header.actions_known == 0)
      memcpy(image_.header.actions, ear->process.actions, sizeof image_.header.actions);
    std::vector<Arrival> links;
    for (image::Thread& thread : image_.threads) {
      auto link = wait_for_link(wire::Role::thread, pid, thread.tid);
      if (!link) throw std::runtime_error("a deputy thread did not link in");
      if (image_.header.actions_known == 0) {
        thread.clear_child_tid = link->thread.clear_child_tid;
        thread.altstack_sp = link->thread.altstack_sp;
        thread.altstack_bytes = link->thread.altstack_bytes;
        thread.altstack_flags = link->thread.altstack_flags;
      }
      links.push_back(std::move(*link));
    }
    restore_->register_threads(image_, tids_);
    Fd listener = restore_->install_filter();
    restore_->load_registers(image_, tids_);
    restore_->end_first_thread(image_, listener);
    fault_point("arrive-before-commit");
    if (!is_still_frozen(tids_.at(image_.threads.front().tid))) throw std::runtime_error("the guest died");
    wire::Running running;
    options_.node.copy(running.node, sizeof running.node - 1);
    wire::Reply reply;
    std::vector<u8> ignored;
    SealedLink& lead = links.front().link;
    // As soon as `running` is sent the deputy may commit, and then giving up would lose the program. It answers or its
    // link ends; only these two tell what happened. If the network fails just now, it answers when it comes back.
    ear->link.await_decision();
    for (Arrival& arrival : links) arrival.link.await_decision();
    std::thread source([&] { hear_whether_called_off(lead); });
    const bool committed = send_frame(lead, wire::Type::running, 1, &running, sizeof running) &&
                           receive_reply(lead, 1, &reply, &ignored) && reply.ret == 0;
    eventfd_write(decided_.get(), 1);
    source.join();
    if (!committed) throw std::runtime_error("its deputy did not confirm");
    visit_->adopt(image_, tids_, std::move(listener), std::move(links), std::move(*ear), file_ids_,
                  std::move(segments_));
    peer_.send({{"ok", true}, {"committed", true}});
    fault_point("arrive-committed");
  }

  // The source hears from the process itself that it has not left. A source that is gone says nothing.
  void hear_whether_called_off(SealedLink& lead) {
    constexpr milliseconds kOneWord{2'000};
    pollfd waits[2] = {{peer_.fd(), POLLIN, 0}, {decided_.get(), POLLIN, 0}};
    while (poll(waits, 2, -1) < 0) {
    }
    if (waits[1].revents != 0) return;
    const auto word = peer_.receive(kMaxMessageBytes, kOneWord);
    if (word && word->is_object() && word->contains("called_off")) lead.end();
  }

  ArriveOptions options_;
  MoveRequest request_;
  std::string code_;                     // of the refusal (lib/cluster/unfit.h)
  Conversation peer_;                    // the source
  Fd decided_{eventfd(0, EFD_CLOEXEC)};  // whether the deputy has committed
  image::Image image_;
  EngineHead head_{};
  std::vector<Fd> files_;
  Segments segments_;
  std::vector<bool> there_;  // has the same content on this node
  std::vector<std::optional<FileId>> file_ids_;
  std::unique_ptr<Visit> visit_;
  std::unique_ptr<Restore> restore_;
  std::map<i32, pid_t> tids_;
};

}  // namespace

// The visit is never taken apart: threads of it may still wait in a link when the last guest is gone. The caller ends
// the process.
int arrive(ArriveOptions options) { return (new Arriving(std::move(options)))->run(); }

}  // namespace omig::host
