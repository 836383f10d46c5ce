package migration

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"bsmtpd/test/harness"
)

// Postfix uses its usual directories, which are empty file systems in the test's mount namespace.
const (
	configDir  = "/etc/postfix"
	queueDir   = "/var/spool/postfix"
	dataDir    = "/var/lib/postfix"
	mailDir    = "/var/mail" // has the Maildirs USER and DOMAIN/USER
	postfixLog = dataDir + "/log"

	postfixAddr = "127.0.0.1:10025"
	mailUID     = 5000 // owns all Maildirs
)

// observationSettings are appended to main.cf for Postfix, but not for the migration. They make Postfix log to a file,
// never pause, and attempt each message exactly once, on a new connection.
const observationSettings = `maillog_file = ` + postfixLog + `
mail_spool_directory = ` + mailDir + `/
inet_protocols = ipv4
enable_long_queue_ids = yes
biff = no
in_flow_delay = 0
smtpd_peername_lookup = no
smtpd_error_sleep_time = 0
smtpd_soft_error_limit = 10000
smtpd_hard_error_limit = 10000
smtpd_junk_command_limit = 10000
smtpd_client_connection_count_limit = 0
maximal_queue_lifetime = 0
bounce_queue_lifetime = 0
default_destination_concurrency_failed_cohort_limit = 0
default_destination_concurrency_limit = 2
smtp_connection_cache_on_demand = no
lmtp_connection_cache_on_demand = no
`

// standardServices is the part of master.cf that all configurations have.
const standardServices = postfixAddr + ` inet n - n - 20 smtpd
cleanup unix n - n - 0 cleanup
qmgr unix n - n 300 1 qmgr
tlsmgr unix - - n 1000? 1 tlsmgr
rewrite unix - - n - - trivial-rewrite
bounce unix - - n - 0 bounce
defer unix - - n - 0 bounce
trace unix - - n - 0 bounce
flush unix n - n 1000? 0 flush
proxymap unix - - n - - proxymap
smtp unix - - n - - smtp
relay unix - - n - - smtp
error unix - - n - - error
retry unix - - n - - error
discard unix - - n - - discard
local unix - n n - - local
virtual unix - n n - - virtual
lmtp unix - - n - - lmtp
anvil unix - - n - 1 anvil
scache unix - - n - 1 scache
postlog unix-dgram n - n - 1 postlogd
`

// addUnixUsers replaces the system's users with unixUsers and those that Postfix needs.
func addUnixUsers(t *testing.T) {
	passwd := "root:x:0:0::/:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n"
	owner, err := user.Lookup("postfix")
	must(t, err)
	passwd += fmt.Sprintf("postfix:x:%s:%s::/:/bin/false\n", owner.Uid, owner.Gid)
	for _, name := range unixUsers {
		passwd += fmt.Sprintf("%s:x:%d:%[2]d::/:/bin/false\n", name, mailUID)
	}
	replaceFile(t, "/etc/passwd", []byte(passwd))
}

// mountEmpty hides a directory behind an empty one until the test ends.
func mountEmpty(t *testing.T, dir string) {
	t.Helper()
	must(t, unix.Mount("tmpfs", dir, "tmpfs", 0, "mode=755"))
	t.Cleanup(func() { unix.Unmount(dir, unix.MNT_DETACH) })
}

// installPostfix creates Postfix's directories, configuration and Maildirs.
func installPostfix(t *testing.T, c *config) {
	for _, dir := range []string{configDir, queueDir, dataDir, mailDir} {
		mountEmpty(t, dir)
	}
	c.write(t, configDir, observationSettings)
	owned := []string{"chown", "postfix", dataDir}
	for name := range strings.FieldsSeq("active bounce corrupt defer deferred flush hold incoming maildrop private public saved trace") {
		must(t, os.Mkdir(filepath.Join(queueDir, name), 0o755))
		owned = append(owned, filepath.Join(queueDir, name))
	}
	must(t, os.Mkdir(queueDir+"/pid", 0o755))
	harness.MustRun(t, owned...)
	for _, dir := range slices.Concat(unixUsers, c.maildirs) {
		for _, sub := range []string{"cur", "new", "tmp"} {
			must(t, os.MkdirAll(filepath.Join(mailDir, dir, sub), 0o755))
		}
	}
	harness.MustRun(t, "chown", "-R", fmt.Sprint(mailUID, ":", mailUID), mailDir)
	for program, files := range c.indexed {
		harness.MustRun(t, append([]string{harness.Need(t, program, "postfix")}, files...)...)
	}
}

// write writes the files to dir, with extra at the end of main.cf. They are backdated, because Postfix pauses before it
// reads a file that has just changed.
func (c *config) write(t *testing.T, dir, extra string) {
	for name, text := range c.files {
		if name == "main.cf" {
			text += extra
		}
		file, past := filepath.Join(dir, name), time.Now().Add(-time.Hour)
		must(t, os.WriteFile(file, []byte(text), 0o644), os.Chtimes(file, past, past))
	}
}

// observePostfix runs Postfix and returns what it does with each probe and request. A deferred probe is sent again at
// the next TLS level.
func observePostfix(t *testing.T, n *network, c *config, probes []probe) ([]outcome, []error) {
	installPostfix(t, c)
	daemons := strings.TrimSpace(harness.MustRun(t, harness.Need(t, "postconf", "postfix"), "-h", "daemon_directory"))
	// The shell is the first process of a PID namespace, so all of Postfix ends with it, even if the test is killed.
	master, err := harness.StartWith(func(cmd *exec.Cmd) error {
		cmd.SysProcAttr.Cloneflags = unix.CLONE_NEWPID
		return cmd.Start()
	}, []string{"/bin/sh", "-c", daemons + "/master; exit"})
	must(t, err)
	defer master.Kill()
	must(t, master.WaitUntil(func() error { return harness.CheckListening(postfixAddr) }))

	outcomes, pending, logged := make([]outcome, len(probes)), upTo(len(probes)), 0
	for level := range levelsOfTLS {
		n.offer(level)
		send(t, postfixAddr, probes, pending, outcomes)
		var queued []string
		for _, number := range pending {
			if _, id, ok := strings.Cut(outcomes[number].reply, "queued as "); ok {
				queued = append(queued, id)
			}
		}
		harness.Retry(t, "Postfix has attempted every message", func() error {
			log, _ := os.ReadFile(postfixLog)
			if m := postfixFailure.Find(log); m != nil {
				t.Fatalf("Postfix logged: %s", m)
			}
			if pending, err = deferredProbes(string(log[logged:]), queued); err == nil {
				logged = len(log)
			}
			return err
		})
	}
	for number, o := range outcomes {
		outcomes[number].undecided = slices.Contains(pending, number) || strings.HasPrefix(o.reply, "451 ") // as for an alias loop
	}
	n.collect(outcomes)
	readMaildirs(t, outcomes)
	if log, _ := os.ReadFile(postfixLog); harness.Verbose() {
		t.Logf("Postfix logged:\n%s", log)
	}
	return outcomes, tryRequests(t, n, postfixAddr, c.requests)
}

var (
	postfixFailure = regexp.MustCompile(`\]: (fatal|panic|warning: connect to transport)\b.*`)
	queueEvent     = regexp.MustCompile(`\]: (\w+): (?:message-id=<(\d+)@probe|(removed)\n|to=<.* status=(deferred) )`)
)

// deferredProbes returns the numbers of the probes that a log shows as deferred. It fails until the log shows the
// removal of the queued IDs, and of the copies that local(8) has forwarded, which it shows before their original's removal.
func deferredProbes(log string, queued []string) ([]int, error) {
	numbers, open, deferred := map[string]int{}, map[string]bool{}, map[int]bool{}
	for _, id := range queued {
		open[id] = true
	}
	for _, m := range queueEvent.FindAllStringSubmatch(log, -1) {
		switch number, isProbe := numbers[m[1]]; {
		case m[2] != "":
			numbers[m[1]], _ = strconv.Atoi(m[2])
			open[m[1]] = true
		case m[3] != "":
			delete(open, m[1])
		case isProbe:
			deferred[number] = true
		}
	}
	if len(open) > 0 {
		return nil, fmt.Errorf("still queued: %v\n%s", slices.Sorted(maps.Keys(open)), harness.Tail(log, 20))
	}
	return slices.Sorted(maps.Keys(deferred)), nil
}

// readMaildirs adds the messages in Postfix's Maildirs to outcomes.
func readMaildirs(t *testing.T, outcomes []outcome) {
	must(t, filepath.WalkDir(mailDir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		message, err := os.ReadFile(path)
		if number, ok := probeNumber(message); ok {
			outcomes[number].add(delivery{recipient: maildirUser(filepath.Dir(filepath.Dir(path))), hop: inMailbox})
		}
		return err
	}))
}

// maildirUser returns the address or Unix user that a Maildir belongs to.
func maildirUser(path string) string {
	name := strings.Trim(strings.TrimPrefix(path, mailDir), "/")
	if domain, local, ok := strings.Cut(name, "/"); ok {
		return local + "@" + domain
	}
	return name
}
