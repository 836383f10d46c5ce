package config

import (
	"reflect"
	"strings"
	"testing"

	"bsmtpd/host"
)

func TestNoSettingShowsAPasswordInAURL(t *testing.T) {
	for _, k := range configSchema().keysInOrder() {
		isText := k.typ.Kind() == reflect.String || k.typ.Kind() == reflect.Slice && k.typ.Elem().Kind() == reflect.String
		if k.secret || k.access != "" && k.access != accessNone || !isText {
			continue
		}
		for _, value := range []string{"https://user:s3cret@host.example/x", "smtp://me@provider.example:s3cret/#s3cret@host.example:587"} {
			c, err := Load(Options{FS: host.System().FS, Flags: map[string]string{k.path: value}})
			if c != nil && k.path == "delivery.smarthost" || err != nil && strings.Contains(err.Error(), "s3cret") {
				t.Errorf("%s=%s: %v", k.path, value, err)
			}
		}
	}
}

func TestMisplacedPasswordsAreNotShown(t *testing.T) {
	for _, text := range []string{
		"delivery: {smarthost: 'user:s3cret@host.example'}",
		"delivery: {smarthost: 'user:a s3cret@s3cret@host.example:587'}",
		"delivery: {smarthost: 'smtps://user:123/s3cret@host.example'}",
		"delivery: {source_addresses: 'smtp://user:s3cret@host.example'}",
		"delivery: {sessions: 'smtp://user:s3cret@host.example'}",
		"delivery: {smarthost_rules: [{route: 'smtp://user:s3cret@host.example', domains: [a.example]}]}",
		"delivery: {smarthost_rules: ['smtp://user:s3cret@host.example']}",
		"delivery: 'smtp://user:s3cret@host.example'",
		"backup: {repo: 's3://KEY:s3cret/s3cret@bucket/prefix'}",
		"login: {radius: {clients: [{network: 'radius://user:s3cret@192.0.2.1', secret: x}]}}",
	} {
		if _, err := loadYAML(t, text); err == nil || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s: %v", text, err)
		}
	}
	_, err := Load(Options{FS: host.System().FS, Flags: map[string]string{"login.radius.clients": "[{secret: s3cret"}})
	if err == nil || strings.Contains(err.Error(), "s3cret") {
		t.Errorf("a malformed list: %v", err)
	}
	if _, err := loadYAML(t, "backup: {repo: 'https://s3.example:9000/bucket/mx1@provider'}"); err != nil && strings.Contains(err.Error(), "password") {
		t.Errorf("a port is taken for a password: %v", err)
	}
}

func TestReleasedSettingsStillAcceptAPasswordInAURL(t *testing.T) {
	c, err := loadYAML(t, "portal: {url: 'https://user:s3cret@portal.example'}")
	if err != nil {
		t.Fatal(err)
	}
	if strings.Contains(Dump(c), "s3cret") {
		t.Error("the password is shown")
	}
}
