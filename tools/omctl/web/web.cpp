// SPDX-License-Identifier: Apache-2.0
// `omctl web`: reads the command line, listens, prints the URL and serves until it is interrupted.
#include <fcntl.h>
#include <fmt/format.h>
#include <sys/stat.h>
#include <sys/utsname.h>

#include <boost/asio/io_context.hpp>
#include <csignal>

#include "lib/base/paths.h"
#include "lib/base/printable.h"
#include "lib/base/typed_text.h"
#include "lib/os/file.h"
#include "tools/omctl/client.h"
#include "tools/omctl/cmd/commands.h"
#include "tools/omctl/web/site.h"
#include "tools/omctl/web/terminals.h"

namespace omig::web {
namespace {

constexpr u16 kDefaultPort = 7947;
constexpr size_t kSecretDigits = 32;

struct Arguments {
  std::string listen, certificate_file, key_file, secret_file;
  std::vector<std::string> hosts;
  bool json = false, terminal = false;
};

std::string fresh_secret() {
  std::array<u8, kSecretDigits / 2> random{};
  fill_random(random.data(), random.size());
  return hex_encode(random.data(), random.size());
}

Expected<std::string> secret_from(const std::string& path) {
  const auto cannot = [&](const char* verb) {
    return failure(fmt::format("cannot {} {}: {}", verb, path, std::strerror(errno)));
  };
  if (const Fd created(open(path.c_str(), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600)); created) {
    const std::string line = fresh_secret() + "\n";
    if (write(created.get(), line.data(), line.size()) != std::ssize(line)) return cannot("write");
  } else if (errno != EEXIST) {
    return cannot("create");
  }
  const Fd file(open(path.c_str(), O_RDONLY | O_CLOEXEC | O_NONBLOCK));
  struct stat facts{};
  if (!file || fstat(file.get(), &facts) != 0) return cannot("read");
  if ((facts.st_mode & 077) != 0 || (facts.st_uid != geteuid() && facts.st_uid != 0))
    return failure(fmt::format("other users have access to {}; remove it, and a new secret is made", path));
  constexpr size_t kMaxFileBytes = 4'096;
  std::string secret(trim_spaces(decode_text_file(read_to_end(file.get(), kMaxFileBytes).value_or(""))));
  if (secret.size() != kSecretDigits || secret.find_first_not_of("0123456789abcdef") != std::string::npos)
    return failure(
        fmt::format("{} does not hold {} hex digits; remove it, and a new secret is made", path, kSecretDigits));
  return secret;
}

// The first name is the one for the printed URL.
std::vector<std::string> host_names(const Arguments& arguments, const http::Address& address) {
  std::vector<std::string> names = arguments.hosts;
  if (!address.is_wildcard()) names.push_back(address.host());
  if (utsname machine{}; !address.is_loopback() && uname(&machine) == 0) names.emplace_back(machine.nodename);
  names.insert(names.end(), {"localhost", "127.0.0.1", "[::1]"});
  for (std::string& name : names) name = CLI::detail::to_lower(name);
  return names;
}

int fail_with(const std::string& reason) {
  say_reason(reason);
  return 1;
}

int serve(const Arguments& arguments, const http::Address& address) {
  const Expected<std::string> secret =
      arguments.secret_file.empty() ? fresh_secret() : secret_from(arguments.secret_file);
  if (!secret) return fail_with(secret.error().message);
  const bool uses_tls = !arguments.certificate_file.empty();
  const std::vector<std::string> names = host_names(arguments, address);
  boost::asio::io_context io;
  std::optional<Terminals> terminals;
  if (arguments.terminal) {
    Expected<Xterm> xterm = Xterm::load();
    if (!xterm) return fail_with(xterm.error().message);
    terminals.emplace(io, std::move(*xterm));
  }
  Site site({*secret, uses_tls, {names.begin(), names.end()}}, terminals ? &*terminals : nullptr);
  const http::Handler handler = std::bind_front(&Site::handle, &site);
  http::Options options{address, arguments.certificate_file, arguments.key_file, site.security_headers()};
  options.handler_timeout = std::chrono::minutes(10);  // A move of many gigabytes takes minutes.
  auto server = http::Server::listen(io, options, handler);
  if (!server && server.error().code == ErrorCode::busy && arguments.listen.empty()) {
    if (!arguments.secret_file.empty())
      say_reason(
          fmt::format("port {} is in use, so this URL has another; choose a lasting one with --listen", address.port));
    options.address.port = 0;  // Another user of this machine has a page open.
    server = http::Server::listen(io, options, handler);
  }
  if (!server) return fail_with(server.error().message + " (omctl web --help)");
  if ((*server)->has_certificate_expired())
    say_reason(arguments.certificate_file + " has expired, so browsers will warn of it; renew it and start again");

  const std::string url =
      fmt::format("{}://{}:{}/{}/", uses_tls ? "https" : "http", names.front(), (*server)->address().port, *secret);
  fmt::print("{}\n", arguments.json ? Json{{"url", url}, {"listen", (*server)->address().text()}}.dump() : url);
  if (std::fflush(stdout) != 0) throw std::system_error(errno, std::generic_category());
  if (std::getenv("OMIG_LAB_PRIVATE") != nullptr)
    fmt::print(stderr, "A browser cannot reach into a lab's node. Outside the lab, run: OMIG_DIR={} omctl web\n",
               default_state_dir());
  else if (isatty(STDERR_FILENO) != 0)
    fmt::print(stderr, "Whoever has this URL can {} as you. Press ^C to stop.\n",
               terminals ? "run any command" : "move processes");
  std::signal(SIGPIPE, SIG_IGN);
  io.run();
  return 0;
}

int usage_error(const std::string& text) {
  fmt::print(stderr, "omctl web: {} (omctl web --help)\n", printable(text));
  return kUsageError;
}

std::string check_host_name(const std::string& name) {
  const auto is_allowed = [](char c) {
    return std::isalnum(static_cast<unsigned char>(c)) != 0 || c == '.' || c == '-';
  };
  const bool is_valid = !name.empty() && std::ranges::all_of(name, is_allowed);
  return is_valid ? "" : "needs a host name without a port, not " + printable(name);
}

}  // namespace
}  // namespace omig::web

namespace omig {

int web_main(const cli::Words& words) {
  CLI::App app{"serve a web page that shows the cluster and moves processes; prints its URL", "omctl web"};
  web::Arguments arguments;
  app.add_option("--listen", arguments.listen, "where to listen (default: 127.0.0.1:7947, or a free port)")
      ->type_name("ADDRESS");
  CLI::Option* const certificate =
      app.add_option("--tls-cert", arguments.certificate_file, "the server's certificate; needed beyond loopback");
  CLI::Option* const key = app.add_option("--tls-key", arguments.key_file, "the certificate's private key");
  certificate->type_name("FILE")->needs(key);
  key->type_name("FILE")->needs(certificate);
  app.add_option("--host", arguments.hosts, "a name by which browsers reach this server")
      ->type_name("NAME")
      ->check(web::check_host_name);
  app.add_option("--secret-file", arguments.secret_file, "keep the URL's secret in this file, for the next start")
      ->type_name("FILE");
  app.add_flag("--terminal", arguments.terminal, "add a shell to the page, for whoever has the URL");
  cli::json_flag(app, arguments.json);
  cli::example(app, "  omctl web\n  omctl web --listen 0.0.0.0:7947 --tls-cert cert.pem --tls-key key.pem");
  if (const auto end = cli::parse(app, words)) return *end;
  const auto address =
      http::Address::parse(arguments.listen.empty() ? "127.0.0.1" : arguments.listen, web::kDefaultPort);
  if (!address) return web::usage_error("--listen needs an address such as 127.0.0.1:7947, not " + arguments.listen);
  if (!address->is_loopback() && arguments.certificate_file.empty())
    return web::usage_error(address->host() + " is not a loopback address, so it needs --tls-cert and --tls-key");
  if (!ask_homed({{"op", "ping"}})) return 1;
  return web::serve(arguments, *address);
}

}  // namespace omig
