// Package external finds test data that is not part of the repository.
package external

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// corpusVariable is the environment variable that names the directory of the message corpus.
const corpusVariable = "BSMTPD_TEST_CORPUS"

// Path returns the absolute path of external test data. If the data is missing, it skips the test
// with a message that says how to get it. The names are:
//
//	corpus       the directory of third-party messages and documents: $BSMTPD_TEST_CORPUS, or ../shared/corpus
//	corpus/PATH  a file or directory in the corpus
//	axe          the axe-core script, which checks web pages for accessibility
//	exim         the Exim binary
//	mdbook       the binary of the mdBook site generator
//	minio        the binary of the MinIO S3 server
//	opensmtpd    the OpenSMTPD binary
//
// A relative corpus directory is relative to the module root.
func Path(t testing.TB, name string) string {
	t.Helper()
	var path, advice string
	switch first, rest, _ := strings.Cut(name, "/"); {
	case first == "corpus":
		dir := os.Getenv(corpusVariable)
		if dir == "" {
			dir = "../shared/corpus"
		}
		path = filepath.Join(dir, rest)
		advice = "put the public test messages and documents of SpamAssassin, Rspamd, enmime and other projects there, or set " +
			corpusVariable + ` to a directory that has them; see "External test data" in CONTRIBUTING.md`
	case name == "axe":
		path, advice = ".cache/axe/axe.min.js", "run test/scripts/peers.sh, which downloads axe-core if npm is installed"
	case name == "exim":
		path, advice = ".cache/exim/usr/sbin/exim4", "run test/scripts/peers.sh as root, which unpacks Debian's exim4-daemon-light"
	case name == "mdbook":
		path, advice = ".cache/mdbook/bin/mdbook", "run test/scripts/peers.sh, which installs conda-forge's mdbook if micromamba is installed"
	case name == "minio":
		path, advice = ".cache/minio/bin/minio", "run test/scripts/peers.sh, which installs conda-forge's minio-server if micromamba is installed"
	case name == "opensmtpd":
		path, advice = ".cache/opensmtpd/usr/sbin/smtpd", "run test/scripts/peers.sh as root, which unpacks Debian's opensmtpd"
	default:
		t.Fatalf("unknown external test data %q; use corpus, corpus/PATH, axe, exim, mdbook, minio or opensmtpd", name)
	}
	if !filepath.IsAbs(path) {
		root, err := moduleRoot()
		if err != nil {
			t.Fatal(err)
		}
		path = filepath.Join(root, path)
	}
	if _, err := os.Stat(path); err != nil {
		t.Skipf("external test data %q is not available (%v): %s", name, err, advice)
	}
	return path
}

// moduleRoot returns the nearest directory with a go.mod file, at or above the working directory.
// The path of this source file cannot be used, because tests are built with -trimpath.
func moduleRoot() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir, nil
		}
		parent := filepath.Dir(dir)
		if parent == dir {
			return "", errors.New("no go.mod at or above the working directory; run the test from its package directory")
		}
		dir = parent
	}
}
