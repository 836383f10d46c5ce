package config

import (
	"reflect"
	"regexp"
	"slices"
	"testing"

	"bsmtpd/server/loginevents"
)

// The sandbox hides a configured file unless its field has a path tag.
func TestEveryFileKeyHasAPathTag(t *testing.T) {
	byName := regexp.MustCompile(`(^|[._])(files?|dirs?|directory|folders?|paths?|cert|ca|tls_key|command)$`)
	byDoc := regexp.MustCompile(`^(A |The )?([Ff]ile|[Ff]older|[Dd]irectory|[Pp]ath)s? `)
	var check func(s *schema)
	check = func(s *schema) {
		for _, k := range s.keys {
			isString := k.typ.Kind() == reflect.String || k.typ.Kind() == reflect.Slice && k.typ.Elem().Kind() == reflect.String
			switch {
			case k.element != nil:
				check(k.element)
			case k.access != "" && (!isString || !slices.Contains([]PathAccess{AccessRead, AccessWrite, AccessDropDir, accessNone}, k.access)):
				t.Errorf("%s has path:%q; only strings have that tag, and it is read, write, drop or no", k.path, k.access)
			case k.access == "" && isString && (byName.MatchString(k.path) || byDoc.MatchString(k.doc)):
				t.Errorf(`%s seems to name a file, which a confined node would not see: give it path:"read", "write" or "drop", or else "no"`, k.path)
			}
		}
	}
	check(configSchema())
}

func TestPathsAreFoundInListsAndBelowTheDataDirectory(t *testing.T) {
	c := Default()
	c.Node.DataDir, c.Node.Sandbox.Read, c.API.TokenFile = "/srv/mail", []string{"/a", "/b"}, "/etc/tokens"
	c.Login.Radius.Clients = []loginevents.Client{{}, {SecretFile: "/etc/nas"}}
	var got [][3]string
	for _, p := range c.Paths() {
		got = append(got, [3]string{p.Key, p.Name, string(p.Access)})
	}
	want := [][3]string{
		{"node.data_dir", "/srv/mail", "write"}, {"node.sandbox.read", "/a", "read"}, {"node.sandbox.read", "/b", "read"},
		{"login.radius.clients[1].secret_file", "/etc/nas", "read"}, {"login.files.dir", "/srv/mail/logins", "drop"}, {"api.token_file", "/etc/tokens", "read"},
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
