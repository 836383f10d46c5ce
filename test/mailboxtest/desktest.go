// Package mailboxtest gives the tests of POP3 and IMAP a desk with a real node behind it, whose disk is memory.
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

// Password is that of every account.
const Password = "correct horse"

// Hostname is the server's, and in its certificate.
const Hostname = "mail.example.net"

// Options say what is another than usual.
type Options struct {
	Net    host.Net              // nil: loopback. With a simulated one all of it runs in a bubble of synctest
	Config func(*mailbox.Config) // nil: both doors, with TLS first and without
	Deps   func(*mailbox.Deps)
}

// Office is a node with its desk. It has the account jansen.
type Office struct {
	Node *cluster.Node
	Desk *mailbox.Service
	TLS  *tls.Config // for clients

	t    testing.TB
	host host.Host
}

// New opens one, until the test ends.
func New(t testing.TB, with Options) *Office {
	t.Helper()
	o := &Office{t: t, host: host.System()}
	o.host.FS = host.MemFS(vfs.NewMem())
	if with.Net != nil {
		o.host.Net = with.Net
	}
	log, reg, all := slog.New(slog.DiscardHandler), metric.New(), config.Default()
	var desk atomic.Pointer[mailbox.Service]
	var err error
	o.Node, err = cluster.Open(o.host, cluster.Options{Dir: "data", Node: "node1", Settings: machine.DefaultSettings(), SimulatedTime: with.Net != nil, Log: log, Registry: reg,
		CacheBytes: 8 << 20, MemTableBytes: 4 << 20, SegmentBytes: 4 << 20,
		OnEffects: func(effects []spool.Effect) {
			for _, e := range effects {
				switch e.Kind {
				case spool.EffectFolders:
					desk.Load().NotifyChanged(e.Login)
				case spool.EffectMailboxGrowth:
					desk.Load().ScheduleIndex(e.Login)
				}
			}
		}})
	o.must(err)
	t.Cleanup(func() { o.must(o.Node.Close()) })
	o.must(o.Node.WaitReady(t.Context()))

	c, free := all.Mailbox, []string{"127.0.0.1:0"}
	c.POP3, c.IMAP, c.TLSCert, c.TLSKey = mailbox.POP3{Listen: free, ListenTLS: free}, mailbox.IMAP{Listen: free, ListenTLS: free}, "cert.pem", "key.pem"
	o.certify(c.TLSCert, c.TLSKey)
	if with.Config != nil {
		with.Config(&c)
	}
	n := o.Node
	deps := mailbox.Deps{Host: o.host, Hostname: Hostname, Node: "node1", TempDir: "tmp", Store: n, Spool: n.Spool(), Folders: n.Folders(), Directory: n.Directory(),
		Quota: n.Quota(), Limits: func() directory.Limits { return n.Settings().Limits }, Log: log, Metrics: reg,
		Auth: porter{auth.New(all.Auth, auth.Deps{Host: o.host, Hostname: Hostname, Secrets: n.Secrets(), Directory: n.Directory(), Proposer: n, Log: log, Metrics: reg})}}
	if with.Deps != nil {
		with.Deps(&deps)
	}
	o.Desk = mailbox.New(c, deps)
	desk.Store(o.Desk)
	o.must(o.Desk.Listen())
	t.Cleanup(func() { o.Desk.Close() })
	o.Account(directory.Account{Login: "jansen"})
	return o
}

type porter struct{ *auth.Authenticator }

func (p porter) Begin(ctx context.Context, mechanism string, from netip.Addr) (mailbox.SASLExchange, error) {
	return p.Authenticator.Begin(ctx, mechanism, from)
}

func (o *Office) must(err error) {
	if o.t.Helper(); err != nil {
		o.t.Fatal(err)
	}
}

func (o *Office) certify(certFile, keyFile string) {
	chance := host.RandReader(o.host.Rand("certificate"))
	key, err := ecdsa.GenerateKey(elliptic.P256(), chance)
	o.must(err)
	form := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{Hostname}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0)}
	cert, err := x509.CreateCertificate(chance, form, form, &key.PublicKey, key)
	o.must(err)
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	o.must(err)
	chain := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})
	o.must(host.WriteFile(o.host.FS, certFile, chain))
	o.must(host.WriteFile(o.host.FS, keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})))
	o.TLS = &tls.Config{ServerName: Hostname, RootCAs: x509.NewCertPool()}
	o.TLS.RootCAs.AppendCertsFromPEM(chain)
}

// Serve speaks a protocol at a door until the test ends, or stop is called.
func (o *Office) Serve(door *mailbox.Listener, p mailbox.Protocol) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { door.Run(ctx, p) })
	stop = func() { cancel(); running.Wait() }
	o.t.Cleanup(stop)
	return stop
}

// Dial connects to a door: secure where TLS comes first, which is the caller's to begin.
func (o *Office) Dial(door *mailbox.Listener, secure bool) net.Conn {
	o.t.Helper()
	c, err := o.host.Net.Dial(o.t.Context(), "tcp", netip.Addr{}, door.Addrs(secure)[0].String())
	o.must(err)
	o.t.Cleanup(func() { c.Close() })
	return c
}

// Account adds or replaces one. A new one gets Password.
func (o *Office) Account(a directory.Account) {
	o.t.Helper()
	puts, err := command.Propose(o.t.Context(), o.Node, directory.PutAccounts{Items: []directory.PutAccount{{Account: a, IfVersion: directory.AnyVersion}}, By: "test"})
	o.must(err)
	if o.must(puts[0].Err()); puts[0].Created {
		o.SetPassword(a.Login, Password)
	}
}

// SetPassword sets an account's, in the form that is the cheapest to check.
func (o *Office) SetPassword(login mail.Login, password string) {
	o.t.Helper()
	hash, err := pwhash.NewScram(password, make([]byte, pwhash.SaltBytes), true)
	o.must(err)
	done, err := command.Propose(o.t.Context(), o.Node, credentials.Put{Items: []credentials.Item{{Login: login, Hash: hash}}, By: "test"})
	o.must(err)
	o.must(done[0].Err())
}

// Mail lets a message of sender@example.com arrive in a queue, as it is.
func (o *Office) Mail(queue spool.QueueName, text string, to ...mail.Address) mail.ID {
	o.t.Helper()
	target := spool.Target{Queue: queue}
	for _, a := range to {
		target.To = append(target.To, mail.Recipient{Address: a})
	}
	m := spool.Enqueue{Envelope: mail.Envelope{From: "sender@example.com"}, Targets: []spool.Target{target}, Size: int64(len(text))}
	kept, err := o.Node.Enqueue(o.t.Context(), m, strings.NewReader(text))
	if o.must(err); kept.ID == 0 {
		o.t.Fatalf("the message was refused: %+v", kept.Targets)
	}
	return kept.ID
}
