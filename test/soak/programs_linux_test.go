package soak

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"bsmtpd/test/external"
	"bsmtpd/test/harness"
)

// sinkAddr is where the customers that run a real Postfix or Exim deliver their inbound mail, so that it is
// recorded in the ledger. Those servers send their outbound mail through bsmtpd's relay.

const sinkAddr = "10.77.1.5:24"

const postfixMain = `compatibility_level = 3.6
queue_directory = DIR/queue
data_directory = DIR/data
command_directory = /usr/sbin
daemon_directory = /usr/lib/postfix/sbin
mail_owner = postfix
setgid_group = postdrop
myhostname = mail.NAME.example
mydestination =
inet_interfaces = all
smtp_bind_address = ADDR
inet_protocols = ipv4
mynetworks = ADDR
alias_maps =
local_recipient_maps =
relay_domains = NAME.example
relay_recipient_maps = inline:{info@NAME.example=ok, verkoop@NAME.example=ok, jan@NAME.example=ok}
relay_transport = smtp:[10.77.1.5]:24
relayhost = [relay.lijnwerk.example]:587
smtp_host_lookup = dns
smtp_tls_security_level = may
maximal_backoff_time = 5s
minimal_backoff_time = 1s
queue_run_delay = 1s
maillog_file = DIR/log
maillog_file_prefixes = DIR
`

const postfixMaster = `ADDR:25   inet  n - n - - smtpd
cleanup   unix  n - n - 0 cleanup
qmgr      unix  n - n 300 1 qmgr
tlsmgr    unix  - - n 1000? 1 tlsmgr
rewrite   unix  - - n - - trivial-rewrite
bounce    unix  - - n - 0 bounce
defer     unix  - - n - 0 bounce
trace     unix  - - n - 0 bounce
verify    unix  - - n - 1 verify
proxymap  unix  - - n - - proxymap
smtp      unix  - - n - - smtp
relay     unix  - - n - - smtp
error     unix  - - n - - error
retry     unix  - - n - - error
discard   unix  - - n - - discard
anvil     unix  - - n - 1 anvil
postlog   unix-dgram n - n - 1 postlogd
`

// startPostfix starts a Postfix instance at the customer's address.
func (pr *provider) startPostfix(c *customer) error {
	dir := filepath.Join(harness.Scratch(), c.login)
	for _, d := range []string{"etc", "queue", "data"} {
		if err := os.MkdirAll(filepath.Join(dir, d), 0o755); err != nil {
			return err
		}
	}
	replacer := strings.NewReplacer("DIR", dir, "NAME", c.login, "ADDR", c.addr.String())
	for name, text := range map[string]string{"main.cf": replacer.Replace(postfixMain), "master.cf": replacer.Replace(postfixMaster)} {
		if err := os.WriteFile(filepath.Join(dir, "etc", name), []byte(text), 0o644); err != nil {
			return err
		}
	}
	if out, err := exec.Command("chown", "postfix", dir+"/data").CombinedOutput(); err != nil {
		return fmt.Errorf("chown: %s", out)
	}
	if out, err := exec.Command("/usr/sbin/postfix", "-c", dir+"/etc", "start").CombinedOutput(); err != nil {
		return fmt.Errorf("the Postfix of %s does not start: %w\n%s", c.login, err, out)
	}
	pr.addCleanup(func() { exec.Command("/usr/sbin/postfix", "-c", dir+"/etc", "stop").Run() })
	c.submitAddr = c.addr.String() + ":25"
	return nil
}

const eximConfig = `exim_path = BINARY
primary_hostname = mail.NAME.example
spool_directory = DIR/spool
log_file_path = DIR/log/%slog
pid_file_path = DIR/pid
exim_user = Debian-exim
exim_group = Debian-exim
trusted_users = root
keep_environment =
local_interfaces = ADDR
daemon_smtp_ports = 25
tls_advertise_hosts =
host_lookup =
rfc1413_hosts =
dns_dnssec_ok = 0
queue_run_max = 2
hostlist own = ADDR
acl_smtp_rcpt = rcpt
acl_smtp_data = whole

begin acl
rcpt:
  accept hosts = +own
  deny message = relay not permitted
    ! domains = NAME.example
  deny message = unknown user
    ! local_parts = info:verkoop:jan
  accept
whole:
  accept

begin routers
users:
  driver = manualroute
  domains = NAME.example
  transport = sink
  route_list = * 10.77.1.5
  self = send
world:
  driver = manualroute
  transport = relay
  route_list = * relay.lijnwerk.example

begin transports
sink:
  driver = smtp
  port = 24
  interface = ADDR
relay:
  driver = smtp
  port = 587
  interface = ADDR
  hosts_avoid_tls = *

begin retry
* * F,1h,1s
`

// startExim starts an Exim instance at the customer's address.
func (pr *provider) startExim(c *customer) error {
	binary := external.Path(pr.t, "exim")
	dir := filepath.Join(harness.Scratch(), c.login)
	for _, d := range []string{"spool", "log"} {
		if err := os.MkdirAll(filepath.Join(dir, d), 0o755); err != nil {
			return err
		}
	}
	text := strings.NewReplacer("DIR", dir, "NAME", c.login, "ADDR", c.addr.String(), "BINARY", binary).Replace(eximConfig)
	if err := os.WriteFile(dir+"/exim.conf", []byte(text), 0o644); err != nil {
		return err
	}
	if out, err := exec.Command("chown", "Debian-exim:Debian-exim", dir+"/spool", dir+"/log").CombinedOutput(); err != nil {
		return fmt.Errorf("chown: %s", out)
	}
	c.submitAddr = c.addr.String() + ":25"
	return pr.startProgram(c.login+"'s Exim", c.submitAddr, []string{binary, "-C", dir + "/exim.conf", "-bdf", "-q2s"})
}

// startScanners starts Rspamd and clamd, which all nodes share.
func (pr *provider) startScanners() error {
	cacheDir, err := filepath.Abs("../../.cache/rspamd")
	if err != nil {
		return err
	}
	argv, err := harness.Rspamd{CacheDir: cacheDir, Nameserver: nameserver, ScanAddr: rspamdAddr}.Write(harness.Scratch()+"/rspamd", "rspamd")
	if err == nil {
		err = pr.startProgram("Rspamd", rspamdAddr, argv)
	}
	if err != nil {
		return err
	}
	host, port, _ := strings.Cut(clamdAddr, ":")
	config, err := harness.WriteClamdConfig(harness.Scratch()+"/clamd", "TCPSocket "+port+"\nTCPAddr "+host)
	if err != nil {
		return err
	}
	return pr.startProgram("clamd", clamdAddr, []string{"clamd", "-c", config})
}

// startRadius starts FreeRADIUS, which receives accounting requests and forwards them to the nodes.
func (pr *provider) startRadius() error {
	servers, poolMembers := "", ""
	for i := range pr.nodes {
		servers += fmt.Sprintf("home_server bsmtpd%d {\n\ttype = acct\n\tipaddr = %s\n\tport = 1813\n\tsecret = %s\n\tresponse_window = 6\n\tzombie_period = 20\n\tstatus_check = status-server\n\tcheck_interval = 6\n\tnum_answers_to_alive = 1\n}\n",
			i+1, pr.nodes[i].ns.Addr, radiusSecret)
		poolMembers += fmt.Sprintf("\thome_server = bsmtpd%d\n", i+1)
	}
	etc, err := harness.FreeRADIUS{SourceDir: "../../deploy/freeradius", Policy: "bsmtpd_stream", Listen: radiusAddr, Clients: "10.77.0.0/16", Secret: radiusSecret,
		Files: []string{"mods-available/bsmtpd_detail", "sites-available/bsmtpd-stream", "policy.d/bsmtpd"},
		Edits: map[string]string{"home_server_pool bsmtpd {": servers + "home_server_pool bsmtpd {", "\thome_server = bsmtpd\n": poolMembers, "CHANGE-ME": radiusSecret}}.Write(harness.Scratch() + "/radius")
	if err != nil {
		return err
	}
	if err := pr.startProgram("FreeRADIUS", "", []string{"freeradius", "-f", "-l", "stdout", "-d", etc}); err != nil {
		return err
	}
	pr.mu.Lock()
	p := pr.programs["FreeRADIUS"]
	pr.mu.Unlock()
	return p.WaitForLog("Ready to process requests")
}
