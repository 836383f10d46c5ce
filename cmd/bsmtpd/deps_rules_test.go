package main_test

import "regexp"

// This file holds the architecture rules that TestArchitectureRules enforces. They apply to all
// code except _test.go files. Do not change a table just to make the test pass: a rejected import
// usually means that the code is in the wrong package.
//
// Lists are separated by spaces. A package of this module is named by its directory, and
// "dir/..." includes the packages below it. A third-party path always includes the packages
// below it. The standard library may be imported everywhere.

// topFolders lists the top-level Go folders in import order. A package may import its own folder,
// the folders above it, sharedPackages, commonModules and the third-party modules of its row.
var topFolders = []topFolder{
	{"host", "github.com/KimMachineGun/automemlimit github.com/fsnotify/fsnotify github.com/miekg/dns github.com/minio/minio-go github.com/landlock-lsm/go-landlock kernel.org/pub/linux/libs/security/libcap/psx"},
	{"internal", "github.com/cockroachdb/pebble github.com/fxamacker/cbor"},
	{"mail", "blitiri.com.ar/go/spf"},
	{"quota", ""},
	{"spool", ""},
	{"account", "filippo.io/age github.com/coreos/go-oidc github.com/emersion/go-sasl github.com/go-crypt github.com/pquerna/otp github.com/xdg-go layeh.com/radius"},
	{"filter", "github.com/bodgit/sevenzip github.com/d--j/go-milter github.com/emersion/go-msgauth github.com/go-ldap/ldap github.com/klauspost/compress/zstd github.com/nwaples/rardecode github.com/ulikunitz/xz"},
	{"delivery", ""},
	{"server", "github.com/emersion/go-imap github.com/emersion/go-sasl github.com/emersion/go-smtp github.com/mholt/acmez github.com/pires/go-proxyproto layeh.com/radius"},
	{"cluster", "filippo.io/age github.com/cockroachdb/pebble github.com/hashicorp github.com/klauspost/compress/zstd"},
	{"api", "github.com/danielgtaylor/huma github.com/microcosm-cc/bluemonday"},
	{"portal", "github.com/boombuler/barcode"},
	{"node", "github.com/spf13/viper go.yaml.in/yaml"},
	{"cmd/bsmtpd", "github.com/spf13/cobra github.com/spf13/pflag github.com/emersion/go-smtp layeh.com/radius " + // SMTP and RADIUS for the demo
		"github.com/klauspost/compress/zstd github.com/ulikunitz/xz"}, // compressed Maildir files
	{"simtest", ""},
	{"test", ""},
	{"deploy", ""},
}

type topFolder struct{ name, modules string }

const (
	sharedPackages = "mail api/wire internal/lru"
	commonModules  = "github.com/prometheus golang.org/x github.com/cockroachdb/pebble/v2/vfs"

	// testPackages may import anything. No other package may import them.
	testPackages = "simtest/... test/..."
)

// statePackages must be deterministic. Most of them run on every replica, and their results must
// be identical to the byte. They may import only each other, stateLeaves and their importLimits.
const statePackages = `
	internal/keyring internal/record quota spool spool/body spool/folders spool/history
	mail/fault mail/mimeparse mail/nexthop mail/rejection mail/replyclass mail/replyclass/providers mail/srs mail/tlspolicy mail/tnef
	account/auth/credentials account/auth/pwhash account/auth/users account/auth/webauthn
	account/capacity account/directory account/dnswatch/findings account/events account/inbox account/mirror/catalog
	account/move account/outage account/port25 account/relay account/relay/registration
	filter/attachment filter/attachment/vba filter/classifier filter/ldapsync/sources filter/learned filter/lists
	filter/outbound/arf filter/policy filter/rulebook filter/votes
	delivery/ippool delivery/plan server/intake cluster/machine cluster/members/membership cluster/move/records
	cluster/ownership/claims cluster/schema`

const stateLeaves = "mail mail/idn internal/cborscan internal/heap internal/kv internal/textfile"

// importLimits lists all that a package may import, or for a state package, what it may import
// in addition.
var importLimits = map[string]string{
	// Programs outside this module import these.
	"mail":       "",
	"api/wire":   "mail internal/i18n",
	"api/client": "mail host api/wire",

	// Every folder may import this, including host.
	"internal/lru": "",

	// The portal reaches the server only through the API.
	"portal":           "portal/customer portal/inbox portal/login portal/mailboxes portal/staff portal/web portal/webhooks api/wire internal/i18n internal/metric mail github.com/prometheus",
	"portal/customer":  "api/client api/wire mail portal/web",
	"portal/inbox":     "api/wire mail portal/web",
	"portal/login":     "api/client api/wire mail portal/web github.com/boombuler/barcode",
	"portal/staff":     "api/client api/wire mail portal/web",
	"portal/web":       "api/client api/historyview api/wire internal/forwarded internal/i18n internal/textfile mail mail/idn",
	"portal/mailboxes": "api/wire mail portal/web",
	"portal/webhooks":  "api/client api/wire mail portal/web",

	// State packages import these.
	"mail/idn":            "golang.org/x/net/idna golang.org/x/net/publicsuffix",
	"internal/kv":         "internal/cborscan github.com/cockroachdb/pebble github.com/fxamacker/cbor",
	"internal/textfile":   "golang.org/x/text/encoding golang.org/x/text/transform",
	"cluster/members/pki": "mail",

	// These are state packages.
	"mail/mimeparse":             "golang.org/x/net/html golang.org/x/text/encoding",
	"mail/tlspolicy":             "host",
	"account/directory":          "golang.org/x/text/unicode/norm", // only for searches
	"account/auth/pwhash":        "github.com/go-crypt github.com/xdg-go golang.org/x/crypto",
	"filter/attachment":          "github.com/bodgit/sevenzip github.com/klauspost/compress/zstd github.com/nwaples/rardecode github.com/ulikunitz/xz golang.org/x/text/encoding",
	"filter/classifier":          "golang.org/x/net/publicsuffix",
	"cluster/members/membership": "cluster/members/pki",
}

// servicePackages are the long-running components that node connects to each other. The
// service packages delivery, delivery/session and server/mailbox have their own rows in restrictedPackages.
const servicePackages = `
	mail/dmarcreport mail/tlspolicy/resolver spool/history/recorder spool/queuemetrics
	account/auth account/auth/oidc account/dnswatch account/events/webhook account/mirror
	account/move/forwarder account/port25/enforcer account/postmaster
	filter filter/ldapsync filter/outbound filter/outbound/reputation filter/rescan filter/rulebook/enforce
	delivery/bounce delivery/dispatch delivery/forward delivery/ippool/monitor delivery/notice
	server/acme server/etrn server/imap server/loginevents server/pickup server/pop3 server/smtpd
	api portal`

// apiPackages are the parts of the service package api.
const apiPackages = `
	api/lineaccess api/accounts api/backups api/objects api/diagnose api/domaindns api/endpoint api/filtering api/finding
	api/identity api/inboxlinks api/mailcopy api/mirrors api/moves api/nodes api/queues api/sending api/topology api/tracking api/webmail`

// restrictedPackages may be imported only by the importers of their row.
var restrictedPackages = []struct{ packages, importers, reason string }{
	{"cluster/...", "cluster/... node/...", useAnInterface},
	{servicePackages, "node/...", useAnInterface},
	{"delivery", "node/... delivery/dispatch", useAnInterface},
	{"delivery/session", "node/... delivery delivery/dispatch", useAnInterface},
	{"server/mailbox", "node/... server/imap server/pop3 api api/diagnose api/mailcopy api/webmail", useAnInterface},
	{apiPackages, "node/... api " + apiPackages, useAnInterface},
	{"internal/kv", statePackages + " cluster/...", "read the state through a state package's Reader"},
	{"host/sandbox", "cmd/bsmtpd/internal/servercmd", "the sandbox applies to the whole process, so only the server command sets it up"},
	{"portal/customer portal/inbox portal/mailboxes portal/staff portal/web portal/webhooks", "portal/...", "only the portal uses its pages"},
	{"portal/login", "portal node/...", useAnInterface},
}

const useAnInterface = "declare an interface and let node supply it"

// nondeterministicNames are what state packages may not use, in addition to ioNames. The keys are
// import paths, and "*" stands for all names of a package.
var nondeterministicNames = map[string]string{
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

// ioNames reach outside the process. Only ioExceptions may use them, because I/O that bypasses
// host.Host cannot be simulated.
var ioNames = map[string]string{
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
	"github.com/go-ldap/ldap/v3":           "Dial DialTLS DialURL",
	"github.com/hashicorp/raft":            "NewTCPTransport NewTCPTransportWithLogger NewTCPTransportWithConfig NewFileSnapshotStore",
	"layeh.com/radius":                     "Exchange DefaultClient ListenAndServe",
}

// ioExceptions lists the packages that may use ioNames. A name is "path.Name", "path.*" or "*".
var ioExceptions = []struct{ packages, names, reason string }{
	{"host", "*", "implements the I/O of all other packages"},
	{"host/sandbox", "*", "restricts the process with system calls"},
	{"host/setup", "*", "writes the first configuration and stops the service"},
	{"api", "golang.org/x/sys/unix.*", "reads the peer credentials of the admin socket"},
	{"cmd/bsmtpd", "os.Args os.Environ os.Stdin os.Stdout os.Stderr os.Exit os/signal.*", "main owns the process"},
	{"cmd/bsmtpd/internal/servercmd", "os.Stdin os.Stdout os.Stderr os/signal.*", "runs the server and its child processes"},
	{"cmd/bsmtpd/internal/cli", "golang.org/x/sys/unix.*", "reads the terminal width and hides typed passwords"},
	{"cmd/bsmtpd/internal/output", "golang.org/x/sys/unix.* os/signal.*", "detects and controls the terminal"},
	{"cmd/bsmtpd/internal/demo", "os.MkdirTemp os.RemoveAll net.Listen layeh.com/radius.Exchange", "the demo acts as the server's peers"},
	{"cmd/bsmtpd/internal/mailfile", "os.Lstat os.OpenRoot os.Readlink path/filepath.Abs", "needs file times and types, and must not follow links out of a user's directory"},
	{"cmd/bsmtpd/internal/mailboxcmd", "path/filepath.Abs", "the audit log names the directory of an export"},
	{"filter/classifier/train", "*", "a build tool that writes the base model"},
	{"test/...", "*", "runs the built program and its peers"},
}

// packageStateExceptions may have mutable package variables. The harness keeps what belongs to the
// whole test process, such as its flags and the ports in use.
const packageStateExceptions = "test/harness"

// Only these files of a package may match on text for people.
const (
	legacyTextFile  = "legacy_text.go"  // parses our own text, for stored records that have no code
	foreignTextFile = "foreign_text.go" // parses the text of other programs
)

// textAdapters are the packages whose job is to interpret the text of other programs.
const textAdapters = "mail/replyclass/... filter/scanner"

// textFields matches the string fields that hold text for people, as "package.Type.Field".
var textFields = regexp.MustCompile(`(?i)(reason|note|problem|detail|error|errors|errortext|warning|warnings|reply|replytext|` +
	`\.said|\.says|\.found|\.advice|\.words|\.explanation|\.barred|(reply|warning|finding|event|problem)\.text)$`)

// keywordFields match textFields, but hold a keyword.
const keywordFields = "smtpd.rejection.reason"

// The library functions that checkTextMatches interprets, by their full names.
var (
	stringMatchers = regexp.MustCompile(`^strings\.(Contains|Has(Prefix|Suffix)|(Last)?Index|Cut(Prefix|Suffix)?|` +
		`Trim(Prefix|Suffix)|EqualFold|Replace(All)?|Split(N|Seq)?|Count)$`)
	patternMatchers    = regexp.MustCompile(`^(\(\*regexp\.Regexp\)\.(Match|Find).*|fmt\.Sscanf)$`)
	stringTransformers = regexp.MustCompile(`^(strings\.|cmp\.Or$)`)
)
