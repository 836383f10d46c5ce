package s3

import (
	"errors"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/host"
	"bsmtpd/host/objstore"
)

func environment(variables string) func(string) string {
	return func(name string) string {
		for variable := range strings.FieldsSeq(variables) {
			if value, ok := strings.CutPrefix(variable, name+"="); ok {
				return value
			}
		}
		return ""
	}
}

// offlineHost has files but no network.
func offlineHost(t *testing.T, files map[string]string) host.Host {
	h := host.Host{FS: host.MemFS(vfs.NewMem())}
	for name, text := range files {
		if err := host.WriteFile(h.FS, name, []byte(text)); err != nil {
			t.Fatal(err)
		}
	}
	return h
}

func TestLocations(t *testing.T) {
	for _, c := range []struct{ location, env, want string }{
		{"/var/backups/", "", "/var/backups"},
		{"./s3:x", "", "s3:x"},
		{"backup:2026", "", "backup:2026"},
		{"s3://mail/a/b/", "AWS_ENDPOINT_URL=http://s3.test:9000/", "http://s3.test:9000/mail/a/b"},
		{" S3://mail ", "AWS_ENDPOINT_URL=other.test AWS_ENDPOINT_URL_S3=S3.test", "https://s3.test/mail"},
		{"s3://mail/a", "AWS_DEFAULT_REGION=eu-west-1", "https://s3.amazonaws.com/mail/a"},
		{"HTTPS://S3.test//mail//Node%201", "AWS_ENDPOINT_URL=other.test", "https://s3.test/mail/Node%201"},
		{"s3:http://[::1]:9000/mail/a", "", "http://[::1]:9000/mail/a"},
		{"s3:s3.test:9000/mail", "", "https://s3.test:9000/mail"},
		{"https://my.mail.s3.eu-west-1.amazonaws.com/a", "", "https://s3.eu-west-1.amazonaws.com/my.mail/a"},
		{"https://s3.dualstack.eu-west-1.amazonaws.com/mail", "", "https://s3.dualstack.eu-west-1.amazonaws.com/mail"},
	} {
		s, err := Open(offlineHost(t, nil), c.location, Config{AccessKey: "id", SecretKey: "secret"}, environment(c.env))
		if err != nil || s.String() != c.want {
			t.Errorf("%q: got %v, %v; want %s", c.location, s, err, c.want)
		}
	}
}

func TestMistakesAreExplainedWithoutSecrets(t *testing.T) {
	h := offlineHost(t, map[string]string{"/junk": "aws_secret_access_key = HIDDEN"})
	const good = "https://s3.test/mail"
	for _, c := range []struct {
		location string
		cfg      Config
		want     string
	}{
		{"", Config{}, "no location"},
		{"https://id:HIDDEN@s3.test/mail", Config{}, "must not contain credentials"},
		{"s3://id:HIDDEN/x@mail", Config{}, "must not contain credentials"},
		{"https://s3.test/mail?key=HIDDEN", Config{}, "must not contain credentials"},
		{"https://id:HIDDEN/mail", Config{}, "cannot parse"},
		{"s3://mail", Config{Endpoint: "https://id:HIDDEN@s3.test"}, "must not contain credentials"},
		{"s3://mail", Config{Endpoint: good}, "must not contain a bucket"},
		{"s3://mail", Config{}, "no S3 endpoint"},
		{"s3://s3.test:9000/mail", Config{}, "a bucket, not a host"},
		{"s3:/mail", Config{}, "use s3://BUCKET/PREFIX"},
		{"https:/s3.test/mail", Config{}, "use s3://BUCKET/PREFIX"},
		{"https://s3.test:99999/mail", Config{}, "port"},
		{"https://s3.test/", Config{}, "names no bucket"},
		{"https://s3.test/m", Config{}, "bucket name"},
		{good + "/../other", Config{}, "prefix"},
		{"sftp:host:/backups", Config{}, `unsupported kind of URL "sftp:"`},
		{"gs://mail", Config{}, "unsupported"},
		{good, Config{}, "no S3 credentials"},
		{good, Config{AccessKey: "id"}, "secret_key: missing"},
		{good, Config{SecretKey: "HIDDEN"}, "access_key: missing"},
		{good, Config{AccessKey: "id", CredentialsFile: "/junk"}, "not both"},
		{good, Config{CredentialsFile: "/junk"}, "profile [default]"},
		{good, Config{CredentialsFile: "/missing"}, "/missing"},
		{good, Config{AccessKey: "id", SecretKey: "HIDDEN", CAFile: "/junk"}, "no PEM certificate"},
	} {
		_, err := Open(h, c.location, c.cfg, nil)
		if !errors.Is(err, objstore.ErrInvalid) || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "HIDDEN") {
			t.Errorf("%q: got %v, want %q", c.location, err, c.want)
		}
	}
}

func TestCredentialSources(t *testing.T) {
	h := offlineHost(t, map[string]string{
		"/secret": "from-file\n",
		"/env":    "export AWS_ACCESS_KEY_ID=e\nAWS_SECRET_ACCESS_KEY=\"e=\"\n",
		"/aws":    "\ufeff[default]\r\naws_access_key_id = d\r\naws_secret_access_key=d/+\r\n#aws_session_token=old\r\n[other]\naws_access_key_id=o\naws_secret_access_key=os\naws_session_token=ot",
	})
	const env = "AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret AWS_SESSION_TOKEN=token AWS_SHARED_CREDENTIALS_FILE=/env"
	for _, c := range []struct {
		cfg  Config
		env  string
		want accessKeys
	}{
		{Config{}, env, accessKeys{"id", "secret", "token"}},
		{Config{AccessKey: "a", SecretKey: "b"}, env, accessKeys{"a", "b", ""}},
		{Config{AccessKey: "a", SecretKeyFile: "/secret"}, env, accessKeys{"a", "from-file", ""}},
		{Config{CredentialsFile: "/aws"}, env, accessKeys{"d", "d/+", ""}},
		{Config{CredentialsFile: "/aws"}, "AWS_PROFILE=other", accessKeys{"o", "os", "ot"}},
		{Config{}, "AWS_SHARED_CREDENTIALS_FILE=/env", accessKeys{"e", "e=", ""}},
	} {
		if got, err := c.cfg.keys(h.FS, environment(c.env)); err != nil || got != c.want {
			t.Errorf("%+v: got %v, %v; want %v", c.cfg, got, err, c.want)
		}
	}
}

func FuzzLocationAndCredentials(f *testing.F) {
	for _, seed := range []string{"s3://mail/a b", "s3:https://s3.test:9000/mail/%41", "https://mail.s3.amazonaws.com/a", "[default]\naws_access_key_id = a"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if k := parseCredentials(text, "default"); strings.Contains(k.id+k.secret+k.token, "\n") {
			t.Errorf("a value spans lines: %q", k)
		}
		l, err := resolve(text, Config{Endpoint: "s3.test"})
		if err != nil || strings.Contains(l.prefix, "@") || l.endpoint.Host != "s3.test" {
			return
		}
		if again, err := parseLocation(l.String()); err != nil || again != l {
			t.Errorf("%q prints as %s, which parses as %v: %v", text, l, again, err)
		}
	})
}
