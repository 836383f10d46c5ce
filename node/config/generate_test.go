package config

import (
	"strings"
	"testing"
)

func TestHasSettings(t *testing.T) {
	for file, want := range map[string]bool{
		"": false, Template(): false, "\ufeff# comment\r\nnode:\r\n  #name: mx1\r\n": false, "{}": false, "---\n": false,
		"node:\n  name: node1\n": true, "nodes:\n": true, "node: [": true, "notes to self": true, "{}\n---\nnode: {name: mx1}\n": true,
	} {
		if got := HasSettings([]byte(file)); got != want {
			t.Errorf("%.40q: got %v", file, got)
		}
	}
}

func TestInheritedKeysExistAndNameNoFiles(t *testing.T) {
	for _, path := range inheritedKeys {
		if k := configSchema().keys[path]; k == nil || k.access != "" && k.access != "no" {
			t.Errorf("%s cannot be inherited", path)
		}
	}
}

// A new node that set both forms of a secret would not start.
func TestInheritanceNamesOneFormOfAnOmittedSecret(t *testing.T) {
	c := Default()
	c.Backup.S3.SecretKey = "inline"
	c.Objects.SecretKey, c.Objects.SecretKeyFile = "from the file", "objects.secret"
	in, err := c.Inheritance(nil)
	if got, want := strings.Join(in.MissingFrom(Default()), " "), "backup.s3.secret_key objects.secret_key_file"; err != nil || got != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
