package acme

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"log/slog"
	"math/big"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/host"
	"bsmtpd/internal/metric"
)

const day = 24 * time.Hour

// fixture runs a Manager in simulated time against a CA that issues 90-day certificates. The tests with a real CA
// are in test/interop.
type fixture struct {
	host.FS
	t     *testing.T
	cfg   Config
	m     *Manager
	stop  func()
	began time.Time
	ca    *mockCA // nil: orders bypass the ACME protocol

	mu       sync.Mutex
	orders   []time.Duration // since began
	caErr    error
	rsaOnly  bool // the CA refuses ECDSA keys
	backdate time.Duration
	diskFull bool
}

func validConfig() Config {
	return Config{Directory: "https://ca.example/dir", HTTPS: "auto", Retry: 5 * time.Minute}
}

func runFixture(t *testing.T, test func(*fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{FS: host.MemFS(vfs.NewMem()), t: t, cfg: validConfig(), began: time.Now(), stop: func() {}}
		// An Ed25519 key is much faster to generate than the RSA key that Open would create.
		_, key, _ := ed25519.GenerateKey(nil)
		der, _ := x509.MarshalPKCS8PrivateKey(key)
		f.MkdirAll("acme", 0o700)
		f.write(keyFile, string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})))
		defer func() { f.stop() }()
		test(f)
	})
}

func (f *fixture) write(name, text string) {
	if err := host.WriteFile(f, "acme/"+name, []byte(text)); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) set(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

func (f *fixture) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.diskFull {
		return nil, errors.New("no space left on device")
	}
	return f.FS.Create(name, category)
}

func (f *fixture) newManager() *Manager {
	return New(f.cfg, Deps{Host: host.Host{FS: f, Rand: host.System().Rand}, Node: "mx1", Hostname: "mx1.example.com", Dir: "acme",
		Log: slog.New(slog.DiscardHandler), Metrics: metric.New()})
}

// restart starts a new Manager on the same files, and waits until it is idle.
func (f *fixture) restart() {
	f.stop()
	m := f.newManager()
	m.order = func(_ context.Context, key crypto.Signer) ([]byte, error) { return f.issue(m, key) }
	if f.ca != nil {
		f.ca.connect(m)
	}
	if err := m.Open(); err != nil {
		f.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	go m.Run(ctx)
	f.m, f.stop = m, func() { cancel(); synctest.Wait() }
	synctest.Wait()
}

func (f *fixture) issue(m *Manager, key crypto.Signer) ([]byte, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.orders = append(f.orders, time.Since(f.began)); f.caErr != nil {
		return nil, f.caErr
	}
	if _, isECDSA := key.(*ecdsa.PrivateKey); isECDSA && f.rsaOnly {
		return nil, errors.New("bad key")
	}
	from := time.Now().Add(-f.backdate)
	template := &x509.Certificate{SerialNumber: big.NewInt(int64(len(f.orders))), DNSNames: m.names, NotBefore: from, NotAfter: from.Add(90 * day)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), err
}

func (f *fixture) sleep(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (f *fixture) wantOrders(want ...time.Duration) {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Equal(f.orders, want) {
		f.t.Fatalf("orders at %v, want %v", f.orders, want)
	}
}

// wantWarning checks that the warnings contain text, or that there are none if text is empty.
func (f *fixture) wantWarning(text string) {
	f.t.Helper()
	var got string
	for _, w := range f.m.Warnings() {
		got += w.Text + "\n"
	}
	isUnexpected := text == "" && got != ""
	if isUnexpected || !strings.Contains(got, text) {
		f.t.Fatalf("warnings %q, want %q", got, text)
	}
}

// wantServed checks that a client that supports ECDSA gets the certificate of the order with the given number.
func (f *fixture) wantServed(order int64) {
	f.t.Helper()
	cert, err := f.m.Certs().Config().GetCertificate(&tls.ClientHelloInfo{SupportedVersions: []uint16{tls.VersionTLS13}})
	if err != nil || cert.Leaf.SerialNumber.Int64() != order {
		f.t.Fatalf("serving certificate %v (%v), want %d", cert.Leaf.SerialNumber, err, order)
	}
}

func TestRenewsWithAThirdOfTheLifetimeLeft(t *testing.T) {
	runFixture(t, func(f *fixture) {
		f.restart()
		f.sleep(30 * day)
		f.restart()
		f.m.RetryNow()
		f.sleep(100 * day)
		f.wantOrders(0, 60*day, 120*day)
		f.wantServed(3)
		f.wantWarning("")
	})
}

func TestBackoffSurvivesRestartsUntilTheOperatorActs(t *testing.T) {
	runFixture(t, func(f *fixture) {
		const m = time.Minute
		f.caErr = errors.New("no route to host")
		for range 20 {
			f.restart()
			f.sleep(time.Hour)
		}
		want := []time.Duration{0, 5 * m, 15 * m, 35 * m, 75 * m, 155 * m, 315 * m, 635 * m, 995 * m}
		f.wantOrders(want...)
		f.wantWarning("(no route to host); listeners use a self-signed certificate")

		f.cfg.Email = "postmaster@example.com"
		f.restart()
		f.sleep(m)
		f.set(func() { f.caErr = nil })
		f.m.RetryNow()
		f.sleep(day)
		f.wantOrders(append(want, 1200*m, 1201*m)...)
		f.wantWarning("")
	})
}

func TestFailedRenewalKeepsTheCertificate(t *testing.T) {
	runFixture(t, func(f *fixture) {
		f.restart()
		f.set(func() { f.caErr = errors.New("refused") })
		f.sleep(60 * day)
		f.wantWarning("(refused); the current certificate expires on 2000-03-31")
		f.sleep(31 * day)
		f.restart()
		f.wantWarning("the current certificate expired on")
		if w := f.m.Warnings()[0]; w.Problem != host.CertExpired {
			t.Errorf("the warning is %+v", w)
		}
		f.wantServed(1)
	})
}

func TestOrdersAgainIfTheStoredCertificateDoesNotFit(t *testing.T) {
	for name, change := range map[string]func(*fixture){
		"new name":     func(f *fixture) { f.cfg.Names = []string{"mail.example.com"} },
		"new CA":       func(f *fixture) { f.cfg.Directory = "https://other.example/dir" },
		"damaged file": func(f *fixture) { f.write(certificateFile, "junk") },
		"deleted key":  func(f *fixture) { f.Remove("acme/" + keyFile) },
	} {
		t.Run(name, func(t *testing.T) {
			runFixture(t, func(f *fixture) {
				f.restart()
				f.sleep(day)
				change(f)
				f.restart()
				f.wantOrders(0, day)
				f.wantServed(2)
			})
		})
	}
}

func TestDamagedKeyIsKeptAndDoesNotStopTheStart(t *testing.T) {
	for name, resume := range map[string]func(*fixture){
		"restart": (*fixture).restart,
		"reload":  func(f *fixture) { f.m.RetryNow(); synctest.Wait() },
	} {
		t.Run(name, func(t *testing.T) {
			runFixture(t, func(f *fixture) {
				f.restart()
				key, _ := host.ReadFile(f, "acme/"+keyFile, maxFileBytes)
				f.write(keyFile, "junk")
				f.restart()
				f.wantWarning("acme/key.pem is not")
				f.sleep(day)
				if cert, _ := f.m.Certs().Config().GetCertificate(nil); cert.Leaf.VerifyHostname("mx1.example.com") != nil {
					f.t.Error("there is no temporary certificate")
				}
				if kept, _ := host.ReadFile(f, "acme/"+keyFile, maxFileBytes); string(kept) != "junk" {
					f.t.Error("the key was replaced")
				}
				f.write(keyFile, string(key))
				resume(f)
				f.wantWarning("")
				f.wantServed(1)
				f.wantOrders(0)
			})
		})
	}
}

func TestFullDiskCausesNoSecondOrder(t *testing.T) {
	runFixture(t, func(f *fixture) {
		f.diskFull = true
		f.restart()
		f.sleep(day)
		f.wantServed(1)
		f.wantWarning("cannot be saved")
		f.set(func() { f.diskFull = false })
		f.sleep(day)
		f.restart()
		f.wantOrders(0)
		f.wantWarning("")
	})
}

func TestFastClockCausesOneOrderADay(t *testing.T) {
	runFixture(t, func(f *fixture) {
		f.backdate = 100 * day
		f.restart()
		f.sleep(2 * day)
		f.wantOrders(0, day, 2*day)
		f.wantWarning("clock")
	})
}

func TestECDSAKeyIsKnownInAdvanceAndSurvivesRenewal(t *testing.T) {
	runFixture(t, func(f *fixture) {
		f.restart()
		published, err := PublicKeys(f.m.deps.Host, "acme", false)
		if err != nil {
			t.Fatal(err)
		}
		f.sleep(day)
		f.cfg.ECDSA = true
		f.restart()
		f.sleep(70 * day)
		f.restart()
		f.wantOrders(0, day, 60*day, 61*day)
		f.wantServed(4)
		f.wantWarning("")
		if _, cert := f.m.Certs().Certificates(); !slices.Equal(cert.Leaf.RawSubjectPublicKeyInfo, published[1]) {
			t.Error("the key has changed")
		}
		f.cfg.ECDSA = false
		f.restart()
		f.wantServed(3)
	})
}

func TestECDSAWaitsForRSAAndHasItsOwnBackoff(t *testing.T) {
	runFixture(t, func(f *fixture) {
		const m = time.Minute
		f.cfg.ECDSA = true
		f.rsaOnly = true
		f.caErr = errors.New("refused")
		f.restart()
		f.set(func() { f.caErr = nil })
		f.sleep(6 * m)
		f.restart()
		f.wantOrders(0, 5*m, 5*m)
		f.wantServed(2)
		f.wantWarning("(bad key); all clients get the RSA certificate;")
		f.set(func() { f.rsaOnly = false })
		f.m.RetryNow()
		synctest.Wait()
		f.wantServed(4)
		f.wantWarning("")
	})
}

func TestUnusableECDSACertificateFallsBackToRSA(t *testing.T) {
	for name, change := range map[string]func(*fixture){
		"expired":     func(f *fixture) { f.sleep(91 * day) },
		"new name":    func(f *fixture) { f.cfg.Names = []string{"mail.example.com"} },
		"new CA":      func(f *fixture) { f.cfg.Directory = "https://other.example/dir" },
		"damaged key": func(f *fixture) { f.write(ecdsaPrefix+keyFile, "junk"); f.restart(); f.sleep(61 * day) },
	} {
		t.Run(name, func(t *testing.T) {
			runFixture(t, func(f *fixture) {
				f.cfg.ECDSA = true
				f.restart()
				f.wantServed(2)
				f.set(func() { f.rsaOnly = true })
				change(f)
				f.restart()
				f.wantServed(3)
				f.wantWarning("all clients get the RSA certificate;")
			})
		})
	}
}
