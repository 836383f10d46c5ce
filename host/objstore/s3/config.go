// Package s3 implements objstore.Store for a prefix in an S3-compatible bucket. [Open] opens any location that an
// operator can name: an S3 URL or a directory.
//
// All connections go through host.Net, and only to the configured service. Credentials come from the configuration, a
// file or the environment, and never from an instance metadata service.
package s3

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"bsmtpd/host"
)

const maxFileSize = 1 << 20 // of a CA or credentials file

// Config holds the settings for an S3 service. Empty settings are taken from the AWS_ environment variables.
type Config struct {
	Endpoint        string `key:"endpoint" default:"" reload:"yes" doc:"URL of the S3 service, without a bucket, such as https://s3.example.net:9000. If empty, AWS_ENDPOINT_URL_S3 or AWS_ENDPOINT_URL is used, or else Amazon S3 if a region is set."`
	Region          string `key:"region" default:"" reload:"yes" doc:"Region of the bucket. If empty, AWS_REGION or AWS_DEFAULT_REGION is used, or else the region that the service reports."`
	CAFile          string `key:"ca_file" path:"read" default:"" reload:"yes" doc:"PEM file of CA certificates trusted for the S3 service, in addition to the system trust store. If empty, AWS_CA_BUNDLE is used."`
	AccessKey       string `key:"access_key" default:"" reload:"yes" doc:"Access key ID. If neither it nor credentials_file is set, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN are used, or else AWS_SHARED_CREDENTIALS_FILE. Instance metadata is never used."`
	SecretKey       string `key:"secret_key" secret:"yes" default:"" reload:"yes" doc:"Secret access key for access_key."`
	SecretKeyFile   string `key:"secret_key_file" path:"read" default:"" reload:"yes" doc:"File that contains the secret access key, as an alternative to secret_key."`
	CredentialsFile string `key:"credentials_file" path:"read" default:"" reload:"yes" doc:"File in the format of ~/.aws/credentials, as an alternative to access_key. The profile is AWS_PROFILE, or else default. The file is read for each backup job, and whenever the object store rejects the credentials."`
}

// Check reports all invalid settings, each with its configuration key.
func (c Config) Check() error {
	var errs []error
	if c.Endpoint != "" {
		if _, err := parseEndpoint(c.Endpoint); err != nil {
			errs = append(errs, fmt.Errorf("endpoint: %w", err))
		}
	}
	hasSecret := c.SecretKey != "" || c.SecretKeyFile != ""
	switch {
	case c.AccessKey != "" && c.CredentialsFile != "":
		errs = append(errs, errors.New("credentials_file: set either credentials_file or access_key, not both"))
	case c.AccessKey != "" && !hasSecret:
		errs = append(errs, errors.New("secret_key: missing; set secret_key or secret_key_file"))
	case c.AccessKey == "" && hasSecret:
		errs = append(errs, errors.New("access_key: missing; set it together with secret_key"))
	}
	return errors.Join(errs...)
}

// withEnvironment fills in the empty settings, other than credentials.
func (c Config) withEnvironment(getenv func(string) string) Config {
	c.Endpoint = cmp.Or(c.Endpoint, getenv("AWS_ENDPOINT_URL_S3"), getenv("AWS_ENDPOINT_URL"))
	c.Region = strings.TrimSpace(cmp.Or(c.Region, getenv("AWS_REGION"), getenv("AWS_DEFAULT_REGION")))
	c.CAFile = cmp.Or(c.CAFile, getenv("AWS_CA_BUNDLE"))
	return c
}

// accessKeys are the credentials that sign requests.
type accessKeys struct{ id, secret, token string }

// keys returns the credentials from the first source that has any. Sources are never mixed.
func (c Config) keys(fsys host.FS, getenv func(string) string) (accessKeys, error) {
	k := accessKeys{id: c.AccessKey, secret: c.SecretKey}
	file := c.CredentialsFile
	switch {
	case k.id != "" && k.secret == "":
		data, err := host.ReadFile(fsys, c.SecretKeyFile, maxFileSize)
		if err != nil {
			return k, fmt.Errorf("secret_key_file: %w", err)
		}
		k.secret = string(data)
	case k.id == "" && file == "":
		k = accessKeys{getenv("AWS_ACCESS_KEY_ID"), getenv("AWS_SECRET_ACCESS_KEY"), getenv("AWS_SESSION_TOKEN")}
		if k.id == "" && k.secret == "" {
			file = getenv("AWS_SHARED_CREDENTIALS_FILE")
		}
	}
	if file != "" {
		data, err := host.ReadFile(fsys, file, maxFileSize)
		if err != nil {
			return k, fmt.Errorf("read the S3 credentials: %w", err)
		}
		profile := cmp.Or(getenv("AWS_PROFILE"), "default")
		if k = parseCredentials(string(data), profile); k.id == "" || k.secret == "" {
			return k, fmt.Errorf("%s has no aws_access_key_id and aws_secret_access_key in the profile [%s]", file, profile)
		}
	}
	k = accessKeys{strings.TrimSpace(k.id), strings.TrimSpace(k.secret), strings.TrimSpace(k.token)}
	if k.id == "" || k.secret == "" {
		return k, errors.New("no S3 credentials; set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or the s3 settings access_key and secret_key, or credentials_file")
	}
	return k, nil
}

// parseCredentials returns a profile of an AWS credentials file. Lines before the first profile belong to the default
// one, so that a file of environment variables works too.
func parseCredentials(text, profile string) (k accessKeys) {
	current := "default"
	for line := range strings.Lines(strings.TrimPrefix(text, "\ufeff")) {
		line = strings.TrimSpace(line)
		if heading, ok := strings.CutPrefix(line, "["); ok {
			heading, _, _ = strings.Cut(heading, "]")
			current = strings.TrimSpace(strings.TrimPrefix(heading, "profile "))
		}
		name, value, ok := strings.Cut(strings.TrimPrefix(line, "export "), "=")
		if !ok || current != profile {
			continue
		}
		value = strings.Trim(strings.TrimSpace(value), `"'`)
		switch strings.ToLower(strings.TrimSpace(name)) {
		case "aws_access_key_id":
			k.id = value
		case "aws_secret_access_key":
			k.secret = value
		case "aws_session_token":
			k.token = value
		}
	}
	return k
}
