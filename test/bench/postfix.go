package main

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

const (
	postfixCommand = "/usr/sbin/postfix"
	postfixMaster  = "/usr/lib/postfix/sbin/master"
)

// postfix is a private Postfix instance. Its settings favor it: no chroot, no DNS lookups, no in_flow_delay and a
// high process limit. It logs through postlogd, as a production server would.
type postfix struct {
	b     *bench
	dir   string // contains etc, queue and data
	smtp  string
	proc  *process
	procs *processGroup

	extraSettings string // appended to main.cf
	routes        string // if set, the table of relay domains and their transports
	processLimit  int    // per service
	clientLimit   int    // simultaneous connections per client; 0 means no limit
}

var _ server = (*postfix)(nil)

func newPostfix(b *bench) *postfix {
	return &postfix{b: b, procs: &processGroup{}, processLimit: 400}
}

func (p *postfix) name() string         { return "postfix" }
func (p *postfix) addr() string         { return p.smtp }
func (p *postfix) group() *processGroup { return p.procs }

func (p *postfix) path(name string) string { return filepath.Join(p.dir, name) }

func (p *postfix) start(ctx context.Context, s serverConfig) error {
	if err := p.configure(s); err != nil {
		return err
	}
	return p.launch(ctx)
}

func (p *postfix) configure(s serverConfig) error {
	var err error
	if p.dir, err = p.b.newDir("postfix"); err != nil {
		return err
	}
	if p.smtp, err = freeAddr(); err != nil {
		return err
	}
	for _, d := range []string{"etc", "queue", "data"} {
		if err := os.Mkdir(p.path(d), 0o755); err != nil {
			return err
		}
	}
	if err := chownToUser(p.path("data"), "postfix"); err != nil {
		return err
	}
	if err := os.WriteFile(p.path("etc/main.cf"), []byte(p.mainCF(s)+p.extraSettings), 0o644); err != nil {
		return err
	}
	if err := os.WriteFile(p.path("etc/transports"), []byte(s.transports), 0o644); err != nil {
		return err
	}
	if err := os.WriteFile(p.path("etc/master.cf"), []byte(p.smtp+postfixServices), 0o644); err != nil {
		return err
	}
	if err := os.WriteFile(p.path("etc/openssl.cnf"), []byte(postfixOpenSSL), 0o644); err != nil {
		return err
	}
	if domains := cmp.Or(p.routes, s.domainTable()); domains != "" {
		build := exec.Command("/usr/sbin/postmap", "-c", p.path("etc"), "-i", "hash:"+p.path("etc/domains"))
		build.Stdin = strings.NewReader(domains)
		if err := runTool(build); err != nil {
			return err
		}
	}
	// "postfix check" also creates the queue directories.
	return runTool(exec.Command(postfixCommand, "-c", p.path("etc"), "check"))
}

// launch starts Postfix on the existing queue and waits for its SMTP greeting.
func (p *postfix) launch(ctx context.Context) error {
	p.procs = newProcessGroup("postfix")
	cmd := p.procs.command(postfixMaster, "-c", p.path("etc"), "-s")
	var err error
	if p.proc, err = startProcess(cmd); err != nil {
		return err
	}
	p.procs.rootPID = cmd.Process.Pid
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return waitAccepting(ctx, p.smtp, "")
}

func (p *postfix) stop() {
	p.proc.stop(20 * time.Second)
	p.procs.terminate()
	p.proc = nil
}

func chownToUser(dir, name string) error {
	u, err := user.Lookup(name)
	if err != nil {
		return err
	}
	uid, _ := strconv.Atoi(u.Uid)
	return os.Chown(dir, uid, -1)
}

func (p *postfix) queued(context.Context) (int, error) {
	return countFiles(p.path("queue/incoming"), p.path("queue/active"), p.path("queue/deferred"), p.path("queue/hold")), nil
}

func (p *postfix) isIdle(context.Context) (bool, error) {
	return countFiles(p.path("queue/incoming"), p.path("queue/active")) == 0, nil
}

func (p *postfix) flush(ctx context.Context) error {
	return runTool(exec.CommandContext(ctx, "/usr/sbin/postqueue", "-c", p.path("etc"), "-f"))
}

func (p *postfix) mainCF(s serverConfig) string {
	hold := ""
	if s.hold {
		hold = "check_client_access static:HOLD, "
	}
	host, port, _ := strings.Cut(s.route, ":")
	if s.route == "" {
		host, port = "127.0.0.1", "1"
	}
	maxConcurrency, initialConcurrency := 20, 5
	if s.connections > 0 {
		maxConcurrency, initialConcurrency = s.connections, s.connections
	}
	table := "inline:{" + customerDomain + "=smtp:[" + host + "]:" + port + "}"
	if s.outbound {
		table = "texthash:" + p.path("etc/transports")
	}
	domains, relay := customerDomain, "permit_mynetworks, reject"
	if s.accounts > 0 {
		domains, relay = "hash:"+p.path("etc/domains"), "reject_unauth_destination"
	}
	if p.routes != "" {
		domains = "hash:" + p.path("etc/domains")
		table = domains
	}
	var chains []string
	for _, c := range s.certificates {
		chains = append(chains, c.keyFile, c.certFile)
	}
	config := postfixMain
	if len(chains) > 0 {
		config += postfixTLS
	}
	return strings.NewReplacer("$TABLE", table, "$DIR", p.dir, "$DOMAIN", domains, "$HOST", host, "$PORT", port, "$HOLD", hold,
		"$RELAY", relay, "$CHAINS", strings.Join(chains, ", "), "$PROCESSES", strconv.Itoa(p.processLimit),
		"$CLIENTLIMIT", strconv.Itoa(p.clientLimit),
		"$MOST", strconv.Itoa(maxConcurrency), "$FIRST", strconv.Itoa(initialConcurrency)).Replace(config)
}

const postfixMain = `compatibility_level = 3.6
queue_directory = $DIR/queue
data_directory = $DIR/data
command_directory = /usr/sbin
daemon_directory = /usr/lib/postfix/sbin
mail_owner = postfix
setgid_group = postdrop
myhostname = bench.example
mydestination =
inet_interfaces = 127.0.0.1
inet_protocols = ipv4
mynetworks = 127.0.0.0/8
relay_domains = $DOMAIN
transport_maps = $TABLE
smtpd_relay_restrictions = $RELAY
smtpd_recipient_restrictions = $HOLDpermit_mynetworks, reject
smtpd_peername_lookup = no
disable_dns_lookups = yes
alias_maps =
local_recipient_maps =
in_flow_delay = 0
max_use = 1000
default_process_limit = $PROCESSES
default_destination_concurrency_limit = $MOST
initial_destination_concurrency = $FIRST
qmgr_message_active_limit = 20000
qmgr_message_recipient_limit = 20000
minimal_backoff_time = 4000s
maximal_backoff_time = 8000s
queue_run_delay = 4000s
message_size_limit = 52428800
mailbox_size_limit = 0
smtpd_client_connection_count_limit = $CLIENTLIMIT
maillog_file_prefixes = $DIR
maillog_file = $DIR/mail.log
`

// postfixTLS enables STARTTLS. Like the other servers, Postfix then issues no session tickets. It must
// apply its own preferences to choose ECDSA, because Go's client lists RSA first.
const postfixTLS = `smtpd_tls_security_level = may
smtpd_tls_chain_files = $CHAINS
smtpd_tls_always_issue_session_ids = no
tls_ssl_options = NO_TICKET
tls_preempt_cipherlist = yes
tls_config_file = $DIR/etc/openssl.cnf
tls_config_name = postfix
`

// postfixOpenSSL makes Postfix prefer the same cipher suite as the other servers.
const postfixOpenSSL = `postfix = init
[init]
ssl_conf = ssl
[ssl]
system_default = defaults
[defaults]
Ciphersuites = TLS_AES_128_GCM_SHA256:TLS_CHACHA20_POLY1305_SHA256
Options = PrioritizeChaCha
`

const postfixServices = ` inet  n - n - - smtpd
pickup    unix  n - n 60 1 pickup
cleanup   unix  n - n - 0 cleanup
qmgr      unix  n - n 300 1 qmgr
tlsmgr    unix  - - n 1000? 1 tlsmgr
rewrite   unix  - - n - - trivial-rewrite
bounce    unix  - - n - 0 bounce
defer     unix  - - n - 0 bounce
trace     unix  - - n - 0 bounce
verify    unix  - - n - 1 verify
flush     unix  n - n 1000? 0 flush
proxymap  unix  - - n - - proxymap
proxywrite unix - - n - 1 proxymap
smtp      unix  - - n - - smtp
relay     unix  - - n - - smtp
showq     unix  n - n - - showq
error     unix  - - n - - error
retry     unix  - - n - - error
discard   unix  - - n - - discard
local     unix  - n n - - local
virtual   unix  - n n - - virtual
lmtp      unix  - - n - - lmtp
anvil     unix  - - n - 1 anvil
scache    unix  - - n - 1 scache
postlog   unix-dgram n - n - 1 postlogd
`
