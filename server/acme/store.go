package acme

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/big"
	"time"

	"bsmtpd/host"
)

// The files in Deps.Dir. The key never changes, so replacing the certificate is one atomic rename, and TLSA records
// for the public key (3 1 1) stay valid.
const (
	keyFile         = "key.pem"
	accountKeyFile  = "account-key.pem"
	accountsFile    = "accounts.json"
	certificateFile = "fullchain.pem"
	failureFile     = "failure.json"

	ecdsaPrefix = "ecdsa-" // starts the names of the ECDSA certificate's key, chain and failure files
)

const (
	keyBits      = 2048 // RSA, because some SMTP clients do not support ECDSA
	maxFileBytes = 1 << 20

	// directoryLabel starts the first line of the certificate file. PEM parsers skip that line (RFC 7468 section 2).
	directoryLabel = "ACME directory: "
)

// store reads and writes the files of one certificate. The RSA certificate's store also has the account.
type store struct {
	fs     host.FS
	dir    string
	prefix string // ecdsaPrefix, or empty for RSA
	random io.Reader
	key    crypto.Signer // the certificate's private key; nil until open has succeeded
	keyPEM []byte
}

// failure describes consecutive failed attempts. It is stored, so that restarts do not bypass the backoff.
type failure struct {
	Count    int       `json:"count"`
	Next     time.Time `json:"next"` // time of the next attempt
	Error    string    `json:"error"`
	Settings string    `json:"settings"` // see settingsDigest

	NotBefore time.Time `json:"not_before,omitzero"` // from the CA's Retry-After; never after Next
}

// settingsDigest identifies the settings, so that the backoff ends when the operator changes them.
func (m *Manager) settingsDigest() string {
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, m.cfg, m.names)))
}

func (s *store) path(name string) string { return s.fs.PathJoin(s.dir, s.prefix+name) }

func newStore(h host.Host, dir, prefix string) store {
	return store{fs: h.FS, dir: dir, prefix: prefix, random: host.RandReader(h.Rand(prefix + "acme"))}
}

// HasKey reports whether dir may contain the key of an RSA certificate.
func HasKey(h host.Host, dir string) bool {
	_, err := h.FS.Stat(h.FS.PathJoin(dir, keyFile))
	return !errors.Is(err, fs.ErrNotExist)
}

// PublicKeys returns the RSA and the ECDSA key in dir, each as a DER SubjectPublicKeyInfo. If create is set, it
// creates missing keys; no server may then be running on dir.
func PublicKeys(h host.Host, dir string, create bool) (keys [][]byte, err error) {
	for _, prefix := range []string{"", ecdsaPrefix} {
		s := newStore(h, dir, prefix)
		if create {
			err = s.open()
		} else {
			s.key, _, err = s.readKey(keyFile)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("%w; to create the keys without serving ECDSA yet, start the server with acme.ecdsa off", err)
		}
		if err != nil {
			return nil, err
		}
		der, err := x509.MarshalPKIXPublicKey(s.key.Public())
		if err != nil {
			return nil, err
		}
		keys = append(keys, der)
	}
	return keys, nil
}

// open creates the directory, which only the server's user may enter, and loads the certificate's key.
func (s *store) open() (err error) {
	if err := s.fs.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}
	if err := host.SyncDir(s.fs, s.fs.PathDir(s.dir)); err != nil {
		return err
	}
	s.key, s.keyPEM, err = s.loadKey(keyFile)
	return err
}

// loadKey reads a private key, which it first creates if the file does not exist.
func (s *store) loadKey(name string) (crypto.Signer, []byte, error) {
	if key, data, err := s.readKey(name); !errors.Is(err, fs.ErrNotExist) {
		return key, data, err
	}
	return s.createKey(name)
}

// readKey returns a private key and its PEM encoding.
func (s *store) readKey(name string) (crypto.Signer, []byte, error) {
	data, err := host.ReadFile(s.fs, s.path(name), maxFileBytes)
	if err != nil {
		return nil, nil, err
	}
	if block, _ := pem.Decode(data); block != nil {
		parsed, _ := x509.ParsePKCS8PrivateKey(block.Bytes)
		if key, ok := parsed.(crypto.Signer); ok {
			return key, data, nil
		}
	}
	return nil, nil, fmt.Errorf("%s is not a PKCS #8 private key in PEM; restore the file, or delete it to create a new key", s.path(name))
}

func (s *store) createKey(name string) (key crypto.Signer, data []byte, err error) {
	if s.prefix == ecdsaPrefix {
		key, err = ecdsa.GenerateKey(elliptic.P256(), s.random)
	} else {
		key, err = host.GenerateRSAKey(keyBits)
	}
	if err != nil {
		return nil, nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, nil, err
	}
	data = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
	if err := host.WriteFile(s.fs, s.path(name), data); err != nil {
		return nil, nil, err
	}
	if err := s.fs.Chmod(s.path(name), 0o600); err != nil && !errors.Is(err, fs.ErrNotExist) { // a simulated file has no mode
		return nil, nil, err
	}
	return key, data, nil
}

// withKey combines a PEM chain with the private key. It fails if they do not match.
func (s *store) withKey(chain []byte) (*tls.Certificate, error) {
	cert, err := tls.X509KeyPair(chain, s.keyPEM)
	if err != nil {
		return nil, err
	}
	return &cert, nil
}

// loadCertificate returns the stored certificate and the directory URL of its CA, or nil if there is none.
func (s *store) loadCertificate() (cert *tls.Certificate, directory string, err error) {
	data, err := host.ReadFile(s.fs, s.path(certificateFile), maxFileBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, "", nil
	}
	if err != nil {
		return nil, "", err
	}
	if cert, err = s.withKey(data); err != nil {
		return nil, "", fmt.Errorf("%s: %w", s.path(certificateFile), err)
	}
	line, _, _ := bytes.Cut(data, []byte("\n"))
	return cert, string(bytes.TrimPrefix(line, []byte(directoryLabel))), nil
}

func (s *store) saveCertificate(chain []byte, directory string) error {
	return host.WriteFile(s.fs, s.path(certificateFile), append([]byte(directoryLabel+directory+"\n"), chain...))
}

// loadAccounts returns the URLs of the node's accounts, by directory URL and key thumbprint. A missing or damaged file
// counts as empty.
func (s *store) loadAccounts() (urls map[string]string) {
	data, err := host.ReadFile(s.fs, s.path(accountsFile), maxFileBytes)
	if err != nil || json.Unmarshal(data, &urls) != nil || urls == nil {
		return map[string]string{}
	}
	return urls
}

// saveAccount stores the URL of an account. It keeps the others, because the operator may return to an earlier CA.
func (s *store) saveAccount(id, url string) error {
	urls := s.loadAccounts()
	urls[id] = url
	data, err := json.Marshal(urls)
	if err != nil {
		return err
	}
	return host.WriteFile(s.fs, s.path(accountsFile), data)
}

// selfSigned returns a certificate for use until the CA has issued one. It is not stored. It gets a temporary key
// if the store has none.
func (s *store) selfSigned(names []string) (_ *tls.Certificate, err error) {
	key := s.key
	if key == nil {
		if key, err = host.GenerateRSAKey(keyBits); err != nil {
			return nil, err
		}
	}
	now := time.Now()
	template := &x509.Certificate{
		SerialNumber: big.NewInt(now.UnixNano()), Subject: pkix.Name{CommonName: "bsmtpd temporary certificate"}, DNSNames: names,
		NotBefore: now.Add(-time.Hour), NotAfter: now.AddDate(1, 0, 0), ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	der, err := x509.CreateCertificate(s.random, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	leaf, err := x509.ParseCertificate(der)
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}, err
}

// loadFailure returns the stored failure, or the zero value if there is none for these settings.
func (s *store) loadFailure(settings string) (f failure) {
	data, err := host.ReadFile(s.fs, s.path(failureFile), maxFileBytes)
	if err != nil || json.Unmarshal(data, &f) != nil || f.Settings != settings || f.Count < 1 || time.Until(f.Next) > maxRetryAfter {
		return failure{}
	}
	return f
}

// saveFailure stores f, or deletes the stored failure if f is the zero value.
func (s *store) saveFailure(f failure) error {
	if f.Count == 0 {
		if err := s.fs.Remove(s.path(failureFile)); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	data, err := json.Marshal(f)
	if err != nil {
		return err
	}
	return host.WriteFile(s.fs, s.path(failureFile), data)
}
