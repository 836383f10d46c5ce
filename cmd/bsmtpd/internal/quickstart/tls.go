package quickstart

import (
	"bytes"
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"strings"
	"time"

	"bsmtpd/host"
	"bsmtpd/node"
	"bsmtpd/node/config"
)

// selfSignedLifetime is the longest that Apple's mail clients accept.
const selfSignedLifetime = 825 * 24 * time.Hour

// planTLS adds the certificate settings. The flags take precedence over the cluster's ACME settings, and a self-signed
// certificate is the last resort.
func (r *run) planTLS(p *plan, in *config.Inheritance) (err error) {
	roots := in.ACMERoots
	if r.tlsCert != "" || r.acmeDirectory != "" && r.acmeDirectory != p.values["acme.directory"] {
		maps.DeleteFunc(p.values, func(key, _ string) bool { return strings.HasPrefix(key, "acme.") })
		roots = nil
	}
	if r.acmeCA != "" {
		if roots, err = host.ReadFile(r.app.Host.FS, r.acmeCA, maxFileBytes); err != nil {
			return fmt.Errorf("--acme-ca: %w", err)
		}
		if !x509.NewCertPool().AppendCertsFromPEM(roots) {
			return fmt.Errorf("--acme-ca: %s contains no PEM certificate", r.acmeCA)
		}
	}
	cert, key := r.tlsCert, r.tlsKey
	switch directory := cmp.Or(r.acmeDirectory, p.values["acme.directory"], r.overrides["acme.directory"]); {
	case cert != "":
		err = r.checkCertificate()
	case directory != "":
		return r.planACME(p, directory, roots)
	default:
		cert, _, err = r.planFile(p, filepath.Base(r.selfSignedFile()), func() ([]byte, error) {
			return selfSigned(host.RandReader(r.app.Host.Rand("self-signed")), r.hostname, time.Now())
		})
		key = cert
	}
	for _, section := range []string{"smtpd", "api"} { // the other listeners use smtpd's
		p.values[section+".tls_cert"], p.values[section+".tls_key"] = cert, key
	}
	return err
}

func (r *run) selfSignedFile() string {
	return filepath.Join(filepath.Dir(r.configFile), r.hostname+".self-signed.pem")
}

func (r *run) planACME(p *plan, directory string, roots []byte) error {
	p.values["acme.directory"] = directory
	if node.HasACMEKey(r.app.Host, r.dataDir) { // a TLSA record or a pin may allow only that key
		delete(p.values, "acme.ecdsa")
	} else if r.invitation == nil {
		p.values["acme.ecdsa"] = "true"
	}
	if email := cmp.Or(p.values["acme.email"], p.values["smtpd.postmaster"]); email != "" {
		p.values["acme.email"] = email
	}
	if len(roots) == 0 {
		return nil
	}
	file, stored, err := r.planFile(p, "acme-ca.pem", func() ([]byte, error) { return roots, nil })
	if err == nil && !bytes.Equal(stored, roots) {
		err = fmt.Errorf("%s exists and has other root certificates than those of the ACME CA; move it aside", file)
	}
	p.values["acme.ca_file"] = file
	return err
}

// describeTLSA adds the TLSA records of the ACME keys to the result. It creates the keys, so it must run after the
// configuration is written: planACME would take the keys of an interrupted run for published ones.
func (r *run) describeTLSA(c *config.Config) {
	if !c.ACME.Enabled() || c.SMTPD.TLSCert != "" { // other programs may replace the key when they renew
		return
	}
	err := r.user.Impersonate(func() error {
		records, err := node.TLSARecords(r.app.Host, c, !r.serving)
		for _, rec := range records {
			r.result.TLSA = append(r.result.TLSA, record{rec.Name, rec.Type, rec.Value})
			r.result.tlsaZone += rec.ZoneEntry()
		}
		return err
	})
	if err != nil {
		r.warn("cannot print the TLSA records: %v", err)
	}
}

// checkCertificate returns an error unless the files from --tls-cert and --tls-key are usable for the hostname.
func (r *run) checkCertificate() error {
	chain, err := host.ReadFile(r.app.Host.FS, r.tlsCert, maxFileBytes)
	if err != nil {
		return fmt.Errorf("--tls-cert: %w", err)
	}
	key, err := host.ReadFile(r.app.Host.FS, r.tlsKey, maxFileBytes)
	if err != nil {
		return fmt.Errorf("--tls-key: %w", err)
	}
	pair, err := tls.X509KeyPair(chain, key)
	if err != nil {
		return fmt.Errorf("--tls-cert and --tls-key: %w", err)
	}
	if err := pair.Leaf.VerifyHostname(r.hostname); err != nil {
		return fmt.Errorf("--tls-cert %s: %w", r.tlsCert, err)
	}
	return nil
}

// selfSigned returns a new key and a certificate for hostname, in one PEM file.
func selfSigned(random io.Reader, hostname string, now time.Time) ([]byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), random)
	if err != nil {
		return nil, err
	}
	start := now.Add(-time.Hour)
	template := &x509.Certificate{Subject: pkix.Name{CommonName: nodeName(hostname)}, DNSNames: []string{hostname},
		NotBefore: start, NotAfter: start.Add(selfSignedLifetime),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}
	cert, err := x509.CreateCertificate(random, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})...), nil
}
