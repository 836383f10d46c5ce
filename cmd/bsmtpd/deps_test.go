package main_test

// This file holds the structure of the program: which folder may import which,
// and what code may do in which folder. DO NOT CHANGE THE TABLES TO FIX A BUILD:
// an import that is not allowed is a design question. deps_check_test.go holds
// the machinery.

import (
	"testing"
)

// folderRule says what a folder's code, tests excepted, may import.
type folderRule struct {
	folder  string
	project string // folders of this module
	modules string // other modules, or packages of them
}

// Groups of folders, for the table.
const (
	leaves   = "mail internal/kv host internal/metric internal/textfile internal/i18n mail/idn "
	deciders = "account/port25 account/events mail/replyclass internal/keyring spool/history spool spool/body account/directory quota account/relay delivery/ippool mail/srs account/auth/credentials account/auth/users account/auth/pwhash account/auth/webauthn mail/replyclass/providers filter/policy " +
		"filter/rulebook filter/learned filter/lists spool/folders account/dnswatch/findings account/mirror/catalog cluster/membership "
	doers = "account/port25/enforcer account/events/webhook server/smtpd account/dnswatch filter/outbound delivery/ippool/monitor delivery/forward account/auth account/auth/oidc server/etrn server/loginevents delivery delivery/bounce api filter server/pickup server/mailbox server/pop3 server/imap account/mirror "

	// A doer reads what the deciders know through their Reader types. It
	// changes nothing itself: it asks an interface that node supplies.
	forDoers = "mail host internal/metric internal/textfile internal/i18n mail/idn " + deciders

	// Modules that any running part may need.
	common = "github.com/prometheus golang.org/x github.com/cockroachdb/pebble/v2/vfs"
)

// folderRules says what each folder may import: the mail's way is the folder list.
// A folder that is not here fails the test, and so does a row for none.
var folderRules = []folderRule{
	{"mail", "", ""},
	{"internal/kv", "", "github.com/cockroachdb/pebble github.com/fxamacker/cbor"},
	{"internal/textfile", "", "golang.org/x/text/encoding"}, // files as people save them
	{"internal/i18n", "", ""},                 // sentences in the languages of people
	{"mail/idn", "", "golang.org/x/net/idna"}, // international domains as people write them
	{"host", "", "github.com/cockroachdb/pebble/v2/vfs github.com/fsnotify/fsnotify github.com/miekg/dns golang.org/x/sys golang.org/x/net/idna"},
	{"host/sandbox", "host", "github.com/landlock-lsm/go-landlock kernel.org/pub/linux/libs/security/libcap/psx golang.org/x/sys"}, // what a process gives up
	{"internal/metric", "mail", "github.com/prometheus"},

	{"mail/smtptrace", "mail host mail/idn api/wire", ""}, // operators look on at SMTP sessions

	{"mail/replyclass", "mail", ""},
	{"mail/smtpclient", "mail host internal/metric mail/smtptrace mail/tlspolicy", common}, // one client's side of SMTP
	{"mail/tlspolicy", "host", ""}, // how mail travels: what policies, keys and certificates mean
	{"mail/tlspolicy/resolver", "mail host internal/metric mail/smtpclient mail/tlspolicy", common}, // asks domains how they want it, and remembers that
	{"mail/replyclass/providers", "mail", ""},                                                       // what large receivers mean by their replies

	{"mail/mimeparse", "", "golang.org/x/net/html"}, // reads a message as its recipient's program might
	{"filter/classifier", "mail/mimeparse", ""},     // the classifier
	{"filter/classifier/train", "mail/mimeparse filter/classifier", ""},

	{"internal/keyring", "mail internal/kv", ""}, // secrets that a cluster makes for itself
	{"quota", "mail internal/kv", ""},
	{"account/directory", "mail internal/kv quota internal/textfile mail/idn", ""},
	{"spool", "mail internal/kv spool/body", ""},
	{"account/relay", "mail internal/kv internal/keyring account/directory mail/srs", ""}, // what customers may send to the world
	{"mail/srs", "mail", ""},                                                              // senders of forwarded mail
	{"delivery/ippool", "mail", ""},                                                       // from which addresses it leaves
	{"spool/body", "mail internal/kv", ""},                                                // the texts of messages

	{"account/auth/pwhash", "internal/textfile", "golang.org/x/crypto github.com/xdg-go"},       // the forms in which passwords are kept
	{"account/auth/credentials", "mail internal/kv account/relay account/auth/pwhash", ""},      // by what customers sign in
	{"account/auth/oidc", "mail host", "github.com/coreos/go-oidc golang.org/x/oauth2"},         // another server that knows the provider's people
	{"account/auth/users", "mail internal/kv account/auth/pwhash account/auth/credentials", ""}, // who may look at the pages, and who is logged in

	{"account/auth/webauthn", "mail", ""}, // what browsers answer for passkeys

	{"spool/folders", "mail internal/kv spool", ""}, // folders and flags, and who has a customer's mail in his hands

	{"account/mirror/catalog", "mail internal/kv spool spool/history account/relay", ""}, // which domains have encrypted copies, and until when
	{"account/mirror", forDoers, "filippo.io/age " + common},

	{"account/dnswatch/findings", "mail internal/kv", ""},          // what is wrong in customers' DNS, and who is told what
	{"account/dnswatch", forDoers + " account/dnsrecords", common}, // who looks at it

	{"account/port25", "mail internal/kv account/directory account/relay", ""},                                     // who may be reached on port 25, and what a case blocks
	{"account/port25/relaytest", "mail host mail/smtpclient account/port25", ""},                                   // asks a server to relay
	{"account/port25/coa", "mail host account/directory", "layeh.com/radius"},                                      // has an access server change or end a session
	{"account/port25/enforcer", forDoers + " mail/smtpclient account/port25/relaytest account/port25/coa", common}, // does what the dossiers ask for

	{"filter/rulebook", "mail internal/kv mail/idn account/directory account/relay spool", ""}, // operators' rules, and which mail they are about
	{"filter/rulebook/enforce", forDoers + " mail/mimeparse", common},                          // does what they say

	{"spool/history", "mail internal/kv", ""}, // what became of each attempt

	{"account/events", "mail internal/kv account/directory spool/history", ""}, // accounts' feeds, and how far their webhooks have come
	{"account/events/webhook", forDoers + " mail/smtpclient", common},          // who calls these

	{"mail/mimeparse", "", "golang.org/x/net/html"},                     // reads a message as its recipient's program might
	{"filter/policy", "mail internal/kv internal/keyring", ""},          // what customers want of the filter, and what becomes of a message
	{"filter/learned", "mail internal/kv", ""},                          // what the filter remembers
	{"filter/lists", "mail internal/kv internal/textfile mail/idn", ""}, // whom an operator or a customer blocks or allows
	{"filter/lists/cache", "mail filter/lists", ""},                     // the same in memory
	{"filter/attachment", "mail/mimeparse filter/attachment/vba", "github.com/nwaples/rardecode github.com/bodgit/sevenzip github.com/ulikunitz/xz"}, // what is in files that strangers send
	{"filter/attachment/vba", "", ""},                                                      // the source of macros
	{"filter/attachment/worker", "internal/metric filter/attachment", common},              // where those files are opened
	{"mail/msgauth", "mail host", "blitiri.com.ar/go/spf golang.org/x/net/idna"},           // who has really sent a message
	{"filter/scanner", "mail host internal/metric", "github.com/d--j/go-milter " + common}, // what Rspamd, clamd and milters say
	{"filter/probe", "mail host internal/metric mail/smtpclient " + deciders, common},      // what others say of a message before it is taken
	{"filter", forDoers + " mail/smtpclient mail/mimeparse filter/classifier filter/lists/cache mail/msgauth filter/scanner filter/probe filter/attachment filter/attachment/worker", common}, // what stands between the edge and the spool

	{"cluster/machine", "filter/rulebook account/port25 account/events mail internal/kv quota account/relay account/directory spool spool/body spool/history filter/policy filter/learned filter/lists account/auth/credentials account/auth/users spool/folders account/dnswatch/findings account/mirror/catalog cluster/membership", ""}, // what all replicas do alike

	{"cluster/pki", "mail", ""}, // the built-in certificate authority
	{"cluster/link", "mail host internal/metric cluster/pki", "github.com/hashicorp/raft " + common},                                                 // the port between nodes
	{"cluster/membership", "mail internal/kv cluster/pki", ""},                                                                                       // who belongs to the cluster
	{"cluster/atrest", "mail internal/kv host internal/textfile", "filippo.io/age github.com/klauspost/compress/zstd github.com/cockroachdb/pebble"}, // encryption at rest
	{"cluster/fulldisk", "mail", "github.com/hashicorp/raft-wal github.com/cockroachdb/pebble/v2/vfs"},                                               // what waits until there is room
	{"cluster/raftlog", "mail internal/kv host cluster/atrest cluster/fulldisk", "github.com/hashicorp github.com/cockroachdb/pebble/v2/vfs"},        // the log on disk
	{"cluster/clock", "mail internal/metric", "github.com/prometheus"},                                                                               // the time by which a node decides
	{"cluster/bodystore", "mail internal/kv host spool spool/body cluster/atrest cluster/fulldisk cluster/raftlog", "github.com/hashicorp"},          // the texts of mail in the log
	{"cluster/dump", "mail internal/kv account/directory spool spool/body cluster/machine", ""},                                                      // a copy of all rows as a stream
	{"cluster/snapshots", "mail host cluster/dump", "github.com/hashicorp/raft github.com/cockroachdb/pebble/v2/vfs"},                                // promises of the rows, and rows that are received
	{"cluster/datadir", "mail internal/kv host cluster/atrest quota account/directory spool spool/folders account/mirror/catalog cluster/membership cluster/machine cluster/raftlog cluster/bodystore cluster/dump cluster/snapshots", "github.com/hashicorp/raft github.com/cockroachdb/pebble"}, // what stands in a data directory
	{"cluster", "mail internal/kv host internal/metric cluster/atrest cluster/pki cluster/link cluster/machine cluster/fulldisk cluster/raftlog cluster/datadir cluster/bodystore cluster/dump cluster/snapshots cluster/clock " + deciders, "github.com/hashicorp github.com/cockroachdb/pebble " + common},

	{"server/smtpd", forDoers + " mail/smtptrace server/smtpd/strict", "github.com/emersion github.com/pires/go-proxyproto " + common},
	{"server/smtpd/strict", "mail mail/smtptrace", ""}, // what may pass between the network and the protocol
	{"account/auth", forDoers, "github.com/emersion/go-sasl github.com/pquerna/otp github.com/xdg-go layeh.com/radius " + common},  // who it is that gives a name and a password
	{"filter/outbound", forDoers + " mail/mimeparse account/dnsrecords mail/sevenbit", "github.com/emersion/go-msgauth " + common}, // what customers send, before it is taken
	{"delivery/ippool/monitor", forDoers + " mail/smtpclient", common},                                                             // the addresses that mail to the world leaves from
	{"server/etrn", forDoers, common}, // customers who ask for their mail
	{"account/dnsrecords", "mail host account/relay mail/msgauth", "blitiri.com.ar/go/spf"},              // what domains publish in DNS so that their mail is welcome
	{"delivery/forward", forDoers + " mail/mimeparse", common},                                           // customers' mail that goes on to other places
	{"server/pickup/maildrop", "", ""},                                                                   // how local programs leave mail
	{"server/pickup", forDoers + " server/pickup/maildrop mail/mimeparse", common},                       // who takes it
	{"server/mailbox", forDoers, "github.com/emersion/go-sasl github.com/pires/go-proxyproto " + common}, // what all share by which customers collect
	{"server/pop3", forDoers + " server/mailbox", common},
	{"server/imap", forDoers + " server/mailbox mail/mimeparse", "github.com/emersion/go-imap " + common},
	{"api/mailview", "mail mail/idn api/wire mail/mimeparse", "github.com/microcosm-cc/bluemonday golang.org/x/net/html"}, // messages as webmail shows and writes them
	{"server/loginevents", forDoers, "layeh.com/radius " + common},
	{"delivery", forDoers + " mail/smtptrace mail/smtpclient mail/sevenbit", common},
	{"mail/sevenbit", "", ""},                             // messages for servers that take no 8-bit text
	{"delivery/dispatch", "delivery host mail spool", ""}, // sessions that a leader gives to other nodes
	{"delivery/bounce", forDoers + " mail/mimeparse", common},
	{"spool/history/recorder", "mail spool/history", ""}, // refused attempts of all sessions
	{"api", forDoers + " mail/smtptrace mail/smtpclient api/wire mail/mimeparse account/dnsrecords server/mailbox api/mailview", "github.com/danielgtaylor/huma " + common},
	{"filter/outbound/reputation", "mail internal/metric account/relay filter/rulebook spool", "github.com/prometheus"}, // how customers' servers are trusted, and what follows
	{"api/wire", "mail", ""}, // the words of the API, for both sides of it
	{"api/client", "mail host api/wire", "golang.org/x"},

	{"portal", "mail internal/metric internal/i18n mail/idn api/client api/wire", "github.com/prometheus github.com/boombuler/barcode"}, // pages; what they do is the API's

	{"node/config", "mail host internal/textfile cluster/pki portal " + deciders + doers, "github.com/spf13/viper go.yaml.in/yaml github.com/cockroachdb/pebble/v2/vfs"},
	{"node", "mail/smtptrace filter/rulebook/enforce spool/history/recorder filter/outbound/reputation portal api/wire node/config cluster cluster/atrest cluster/machine cluster/datadir cluster/dump mail/smtpclient mail/tlspolicy/resolver delivery/dispatch " + leaves + deciders + doers, "github.com/cockroachdb/pebble " + common},
	// The demo plays the customer's server and the access server as well.
	{"cmd/bsmtpd", "node node/config api/client api/wire server/pickup/maildrop mail host host/sandbox internal/textfile mail/idn account/directory filter/policy mail/mimeparse filter/attachment/worker",
		"github.com/spf13 golang.org/x github.com/cockroachdb/pebble/v2/vfs github.com/emersion/go-smtp layeh.com/radius"},

	{"simtest", "node node/config cluster cluster/machine " + leaves + deciders + doers + "api/wire api/client", "github.com golang.org pgregory.net"},
	{"simtest/machine", "delivery cluster/machine cluster/pki internal/kv mail " + deciders, "github.com/cockroachdb"},                    // its lower level
	{"test/mailboxtest", "mail host internal/metric node/config cluster cluster/machine server/mailbox account/auth " + deciders, common}, // a node for the tests of POP3 and IMAP
	{"test/scripts/summary", "", ""},
	{"test/harness", "mail", "layeh.com/radius github.com/coreos/go-oidc github.com/miekg/dns"},   // the world around the finished program
	{"test/netns", "", "golang.org/x/sys"},                                                        // networks and disks of its own
	{"test/*", "", ""},                                                                            // tests with real peers, and nothing else
	{"test/bench", "api/client api/wire host mail test/harness", "layeh.com/radius golang.org/x"}, // the finished program, from outside
}

// pure are the folders whose code must give the same result everywhere and
// always: it runs on every replica, and the results must be equal to the byte.
const pure = deciders + "cluster/machine mail/mimeparse filter/classifier filter/attachment filter/attachment/vba mail/tlspolicy"

// pureBans is what pure code must not use, beside outsideBans: the time is an
// argument, nothing runs beside it, and nothing is known but the rows.
var pureBans = map[string]string{
	"time":        "Now Since Until After AfterFunc Tick NewTimer NewTicker Sleep LoadLocation Local",
	"sync":        "*",
	"sync/atomic": "*",
	"context":     "*",
	"log":         "*",
	"log/slog":    "*",
	"os":          "*",
	"net":         "*",
	"net/http":    "*",
	"runtime":     "*",
}

// outsideBans is what reaches out of the process. Only host may use it: what
// does not come through a host.Host cannot be simulated.
var outsideBans = map[string]string{
	"net": "Listen ListenTCP ListenUDP ListenUnix ListenUnixgram ListenIP ListenMulticastUDP ListenPacket ListenConfig " +
		"Dial DialTimeout DialTCP DialUDP DialUnix DialIP Dialer FileConn FileListener FilePacketConn " +
		"LookupAddr LookupCNAME LookupHost LookupIP LookupMX LookupNS LookupPort LookupSRV LookupTXT Resolver DefaultResolver " +
		"ResolveTCPAddr ResolveUDPAddr ResolveIPAddr Interfaces InterfaceAddrs InterfaceByIndex InterfaceByName",
	"net/http":   "Get Head Post PostForm ListenAndServe ListenAndServeTLS DefaultClient DefaultTransport DefaultServeMux Handle HandleFunc Dir FileServer ServeFile",
	"net/smtp":   "*",
	"net/rpc":    "*",
	"crypto/tls": "Dial DialWithDialer Dialer Listen LoadX509KeyPair",
	"os": "Open OpenFile OpenRoot OpenInRoot Create CreateTemp ReadFile WriteFile ReadDir Mkdir MkdirAll MkdirTemp Remove RemoveAll Rename " +
		"Stat Lstat Chmod Chown Lchown Chtimes Link Symlink Readlink Truncate DirFS CopyFS Pipe StartProcess FindProcess Chdir Getwd TempDir " +
		"Hostname Environ Getenv LookupEnv ExpandEnv Setenv Unsetenv Stdin Stdout Stderr Exit Args Executable UserHomeDir UserConfigDir UserCacheDir",
	"os/exec":                              "*",
	"os/signal":                            "*",
	"os/user":                              "*",
	"io/ioutil":                            "*",
	"path/filepath":                        "Walk WalkDir Glob EvalSymlinks Abs",
	"log":                                  "Print Printf Println Fatal Fatalf Fatalln Panic Panicf Panicln Default",
	"log/slog":                             "Default SetDefault Debug Info Warn Error Log DebugContext InfoContext WarnContext ErrorContext",
	"math/rand":                            "Int Int31 Int31n Int63 Int63n Intn Float32 Float64 ExpFloat64 NormFloat64 Perm Read Seed Shuffle Uint32 Uint64",
	"math/rand/v2":                         "Int Int32 Int32N Int64 Int64N IntN N Float32 Float64 ExpFloat64 NormFloat64 Perm Shuffle Uint Uint32 Uint32N Uint64 Uint64N UintN",
	"crypto/rand":                          "*",
	"golang.org/x/sys/unix":                "*",
	"github.com/fsnotify/fsnotify":         "*",
	"github.com/cockroachdb/pebble/v2/vfs": "Default",
	"github.com/emersion/go-smtp":          "Dial DialTLS DialStartTLS SendMail SendMailTLS ListenAndServe ListenAndServeTLS",
	"github.com/hashicorp/raft":            "NewTCPTransport NewTCPTransportWithLogger NewTCPTransportWithConfig NewFileSnapshotStore",
	"layeh.com/radius":                     "Exchange DefaultClient ListenAndServe",
}

// exceptions to the bans. uses are words "package.Name" or "package.*".
var exceptions = []struct{ folder, uses, reason string }{
	{"host", "*", "host is the outside"},
	{"host/sandbox", "*", "shuts the outside out"},
	{"api", "golang.org/x/sys/unix.*", "asks the kernel who is at the other end of the admin socket"},
	{"cmd/bsmtpd", "os.Args os.Environ os.Stdin os.Stdout os.Stderr os.Exit os/signal.*", "the process itself is the business of main"},
	{"cmd/bsmtpd", "golang.org/x/sys/unix.*", "asks whether the output is a terminal, and steers it"},
	{"cmd/bsmtpd", "os.MkdirTemp os.RemoveAll net.Listen layeh.com/radius.Exchange", "the demo plays the world around the server"},
	{"test/scripts/summary", "*", "a tool of the build"},
	{"filter/classifier/train", "*", "a tool of the build: makes the base model"},
	{"test/harness", "*", "plays the world around the finished program"},
	{"test/netns", "*", "makes networks and disks"},
	{"test/bench", "*", "plays the world around the finished program, and starts it"},
}

// packageState are package variables that may change or be locked.
var packageState = []struct{ folder, name, reason string }{}

// TestTheFoldersKeepTheirPlaces checks the whole module.
func TestTheFoldersKeepTheirPlaces(t *testing.T) {
	if testing.Short() {
		t.Skip("loads the types of the whole module")
	}
	c := load(t, "../..")
	if len(c.packages) < 10 {
		t.Fatalf("found %d packages; the module is elsewhere", len(c.packages))
	}
	for _, p := range c.check() {
		t.Error(p)
	}
	for _, p := range c.unused() {
		t.Error(p)
	}
}

// TestABadModuleIsCaught holds the check to its word: testdata/deps is a module
// in which every line that must be reported says so in a comment "// want TEXT".
func TestABadModuleIsCaught(t *testing.T) {
	c := load(t, "testdata/deps")
	compareWithWants(t, c, c.check())
}
