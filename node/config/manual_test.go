package config

import (
	"errors"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/test/manual"
	"bsmtpd/test/tier"
)

// Readers copy the YAML examples in the manual, so each must be a valid configuration.
func TestExamplesInDocumentsCanBeUsed(t *testing.T) {
	tier.NoRace(t)
	// The files that an example names do not exist here, and it may rely on the certificate of another example.
	needsFile := regexp.MustCompile(`file does not exist|no TLS certificate`)
	secretFile := regexp.MustCompile(`(secret|secret_key|password)_file:`)
	seen := 0
	for _, b := range manual.Code(t, "../..") {
		if b.Language != "yaml" {
			continue
		}
		seen++
		_, err := loadYAML(t, secretFile.ReplaceAllString(b.Text, "$1:"))
		if problems, ok := errors.AsType[Problems](err); ok {
			for _, p := range problems {
				if !needsFile.MatchString(p.Message) {
					t.Errorf("%s: %s: %s", b.Position(), p.Key, p.Message)
				}
			}
		} else if err != nil {
			t.Errorf("%s: %v", b.Position(), err)
		}
	}
	if seen < 5 {
		t.Errorf("found only %d examples", seen)
	}
}

func TestSetFlagsInDocumentsCanBeUsed(t *testing.T) {
	tier.NoRace(t)
	for _, c := range manual.Commands(t, "../..", "bsmtpd") {
		flags := map[string]string{}
		for i, arg := range c.Args {
			name, value, _ := strings.Cut(arg, "=")
			switch {
			case i == 0 || c.Args[i-1] != "--set" || manual.HasPlaceholder(name):
			case configSchema().keys[name] == nil:
				t.Errorf("%s: %s is not the current name of a setting", c, name)
			case !manual.HasPlaceholder(value):
				flags[name] = value
			}
		}
		if len(flags) == 0 {
			continue
		}
		if _, err := Load(Options{FS: fsWithFile(t, "bsmtpd.yaml", ""), Flags: flags}); err != nil {
			t.Errorf("%s: %v", c, err)
		}
	}
}

// Inline code with a dotted lowercase name is a setting, unless it ends like the name of a file or domain.
func TestDocumentsNameSettingsThatExist(t *testing.T) {
	tier.NoRace(t)
	dotted := regexp.MustCompile(`^(?:--set )?([a-z][a-z0-9_]*(?:\.[a-z0-9_*]+)+)(?:$|: |=)`)
	variable := regexp.MustCompile(`\bBSMTPD_[A-Z0-9_]+[A-Z0-9]\b`)
	fileOrDomain := strings.Fields(`cf conf csv dat exe go gz html ini json log md mod model new pem pgo png service sh sock
		socket sum txt yaml yml com example invalid net nl org uk`)
	otherNames := strings.Fields(`attr_filter.accounting_response bsmtpd.token file.r model.apply mx.microsoft size.prtotal
		BSMTPD_CONFIG BSMTPD_DATA BSMTPD_SERVER BSMTPD_TOKEN BSMTPD_TEST_CORPUS BSMTPD_TEST_PROGRAM BSMTPD_TEST_SCALE BSMTPD_TEST_TIER`)
	known := slices.AppendSeq(otherNames, maps.Keys(configSchema().sectionByPath))
	for _, k := range configSchema().keys {
		known = append(known, k.path, k.env)
	}
	for _, b := range manual.Code(t, "../..") {
		if b.Page == "doc/reference/config.md" { // generated from the schema
			continue
		}
		names := variable.FindAllString(b.Text, -1)
		if m := dotted.FindStringSubmatch(b.Text); b.Inline && m != nil && !slices.Contains(fileOrDomain, path.Ext(m[1])[1:]) {
			names = append(names, m[1])
		}
		for _, name := range names {
			if !manual.MatchesAny(name, known) {
				t.Errorf("%s: %s is not the current name of a setting; if it is something else, add it to otherNames", b.Position(), name)
			}
		}
	}
}
