// Package mailboxtest supports the POP3 and IMAP tests. Its Fixture is a mailbox.Service backed by a real node with
// an in-memory disk.
package mailboxtest

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"log/slog"
	"math/big"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/auth"
	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/directory"
	"bsmtpd/cluster"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/server/mailbox"
	"bsmtpd/spool"
)

// Password is the initial password of every account.
const Password = "correct horse"

// Hostname is the server's hostname, and the name in its certificate.
const Hostname = "mail.example.net"

// Options customizes a Fixture. All fields are optional.
type Options struct {
	Net    host.Net              // nil for loopback; with a simulated network, the fixture runs in a synctest bubble
	Config func(*mailbox.Config) // by default, POP3 and IMAP each listen with and without implicit TLS
	Deps   func(*mailbox.Deps)
}

// Fixture is a node and its mailbox service. It starts with the account jansen.
type Fixture struct {
	Node    *cluster.Node
	Service *mailbox.Service
	TLS     *tls.Config // client configuration that trusts the server

	t    testing.TB
	host host.Host
}

// New returns a Fixture that is closed when the test ends.
func New(t testing.TB, opts Options) *Fixture {
	t.Helper()
	f := &Fixture{t: t, host: host.System()}
	f.host.FS = host.MemFS(vfs.NewMem())
	if opts.Net != nil {
		f.host.Net = opts.Net
	}
	log, reg, defaults := slog.New(slog.DiscardHandler), metric.New(), config.Default()
	var service atomic.Pointer[mailbox.Service]
	var err error
	f.Node, err = cluster.Open(f.host, cluster.Options{Dir: "data", Node: "node1", Settings: machine.DefaultSettings(), SimulatedTime: opts.Net != nil, Log: log, Registry: reg,
		CacheBytes: 8 << 20, MemTableBytes: 4 << 20, SegmentBytes: 4 << 20,
		OnEffects: func(effects []spool.Effect) {
			for _, e := range effects {
				switch e.Kind {
				case spool.EffectFolders:
					service.Load().NotifyChanged(e.Login)
				case spool.EffectMailboxGrowth:
					service.Load().ScheduleIndex(e.Login)
				}
			}
		}})
	f.must(err)
	t.Cleanup(func() { f.must(f.Node.Close()) })
	f.must(f.Node.WaitReady(t.Context()))

	c, anyPort := defaults.Mailbox, []string{"127.0.0.1:0"}
	c.POP3, c.IMAP, c.TLSCert, c.TLSKey = mailbox.POP3{Listen: anyPort, ListenTLS: anyPort}, mailbox.IMAP{Listen: anyPort, ListenTLS: anyPort}, "cert.pem", "key.pem"
	f.writeCert(c.TLSCert, c.TLSKey)
	if opts.Config != nil {
		opts.Config(&c)
	}
	n := f.Node
	deps := mailbox.Deps{Host: f.host, Hostname: Hostname, Node: "node1", TempDir: "tmp", Store: n, Spool: n.Spool(), Folders: n.Folders(), Directory: n.Directory(),
		Quota: n.Quota(), Limits: func() directory.Limits { return n.Settings().Limits }, Log: log, Metrics: reg,
		Auth: authAdapter{auth.New(defaults.Auth, auth.Deps{Host: f.host, Hostname: Hostname, Secrets: n.Credentials(), Directory: n.Directory(), Proposer: n, Log: log, Metrics: reg})}}
	if opts.Deps != nil {
		opts.Deps(&deps)
	}
	f.Service = mailbox.New(c, deps)
	service.Store(f.Service)
	f.must(f.Service.Listen())
	t.Cleanup(func() { f.Service.Close() })
	f.PutAccount(directory.Account{Login: "jansen"})
	return f
}

// authAdapter adapts auth.Authenticator to the interface that the mailbox service uses.
type authAdapter struct{ *auth.Authenticator }

func (a authAdapter) Begin(ctx context.Context, mechanism string, from netip.Addr) (mailbox.SASLExchange, error) {
	return a.Authenticator.Begin(ctx, mechanism, from)
}

func (f *Fixture) must(err error) {
	if f.t.Helper(); err != nil {
		f.t.Fatal(err)
	}
}

func (f *Fixture) writeCert(certFile, keyFile string) {
	rng := host.RandReader(f.host.Rand("certificate"))
	key, err := ecdsa.GenerateKey(elliptic.P256(), rng)
	f.must(err)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{Hostname}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0)}
	cert, err := x509.CreateCertificate(rng, template, template, &key.PublicKey, key)
	f.must(err)
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	f.must(err)
	chain := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})
	f.must(host.WriteFile(f.host.FS, certFile, chain))
	f.must(host.WriteFile(f.host.FS, keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})))
	f.TLS = &tls.Config{ServerName: Hostname, RootCAs: x509.NewCertPool()}
	f.TLS.RootCAs.AppendCertsFromPEM(chain)
}

// Serve serves protocol p on a listener until the test ends or stop is called.
func (f *Fixture) Serve(listener *mailbox.Listener, p mailbox.Protocol) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { listener.Run(ctx, p) })
	stop = func() { cancel(); wg.Wait() }
	f.t.Cleanup(stop)
	return stop
}

// Dial opens a TCP connection to a listener's plaintext or implicit TLS port. The caller must start TLS itself.
func (f *Fixture) Dial(listener *mailbox.Listener, implicitTLS bool) net.Conn {
	f.t.Helper()
	c, err := f.host.Net.Dial(f.t.Context(), "tcp", netip.Addr{}, listener.Addrs(implicitTLS)[0].String())
	f.must(err)
	f.t.Cleanup(func() { c.Close() })
	return c
}

// PutAccount adds or replaces an account. A new account gets the password Password.
func (f *Fixture) PutAccount(a directory.Account) {
	f.t.Helper()
	results, err := command.Propose(f.t.Context(), f.Node, directory.PutAccounts{Items: []directory.PutAccount{{Account: a, IfVersion: directory.AnyVersion}}, By: "test"})
	f.must(err)
	if f.must(results[0].Err()); results[0].Created {
		f.SetPassword(a.Login, Password)
	}
}

// SetPassword sets an account's password, using the hash format that is cheapest to verify.
func (f *Fixture) SetPassword(login mail.Login, password string) {
	f.t.Helper()
	hash, err := pwhash.NewScram(password, make([]byte, pwhash.SaltBytes), true)
	f.must(err)
	results, err := command.Propose(f.t.Context(), f.Node, credentials.Put{Items: []credentials.Item{{Login: login, Hash: hash}}, By: "test"})
	f.must(err)
	f.must(results[0].Err())
}

// Enqueue stores data unchanged in a queue, as a message from sender@example.com, and returns its ID.
func (f *Fixture) Enqueue(queue spool.QueueName, data string, to ...mail.Address) mail.ID {
	f.t.Helper()
	target := spool.Target{Queue: queue}
	for _, a := range to {
		target.To = append(target.To, mail.Recipient{Address: a})
	}
	m := spool.Enqueue{Envelope: mail.Envelope{From: "sender@example.com"}, Targets: []spool.Target{target}, Size: int64(len(data))}
	result, err := f.Node.Enqueue(f.t.Context(), m, strings.NewReader(data))
	if f.must(err); result.ID == 0 {
		f.t.Fatalf("the message was refused: %+v", result.Targets)
	}
	return result.ID
}
