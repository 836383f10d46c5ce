package s3

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/minio/minio-go/v7/pkg/s3utils"

	"bsmtpd/host/objstore"
)

const (
	amazonHost      = "s3.amazonaws.com"
	maxPrefixLength = 1024 - objstore.MaxNameLength // S3 limits a key to 1,024 bytes
	urlForms        = "use s3://BUCKET/PREFIX or https://HOST/BUCKET/PREFIX"
)

var (
	// urlScheme also matches restic's other backends, so that they are rejected and not taken for directories.
	urlScheme = regexp.MustCompile(`(?i)^(?:[a-z][a-z0-9+.-]*://|(?:s3|https?|sftp|rest|rclone|b2|gs|azure|swift):)`)
	// amazonBucketHost matches a host name that includes the bucket.
	amazonBucketHost = regexp.MustCompile(`^(.+)\.(s3(?:[.-][a-z0-9.-]+)?\.amazonaws\.com(?:\.cn)?)$`)
)

// location is a parsed S3 URL.
type location struct {
	endpoint url.URL // only the scheme and the host; empty if the URL names none
	bucket   string
	prefix   string // empty, or ends with "/"
}

// IsURL reports whether a location is a URL, valid or not, rather than a directory.
func IsURL(location string) bool { return urlScheme.MatchString(strings.TrimSpace(location)) }

// Check returns an error if a location is an invalid URL, or if cfg is invalid. It performs no I/O. The error does not
// quote the URL, which may contain a secret.
func Check(location string, cfg Config) error {
	if !IsURL(location) {
		return nil
	}
	_, err := parseLocation(location)
	return errors.Join(err, cfg.Check())
}

// parseLocation accepts s3://BUCKET/PREFIX, http(s)://HOST/BUCKET/PREFIX, and restic's s3:http(s)://HOST/BUCKET/PREFIX
// and s3:HOST/BUCKET/PREFIX. As in the AWS command line, only an HTTP URL is percent-decoded.
func parseLocation(text string) (l location, err error) {
	if strings.ContainsAny(text, "@?") {
		return l, errors.New(`an S3 URL must not contain credentials or parameters ("@" or "?"); use AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or the s3 settings`)
	}
	text = strings.TrimSpace(text)
	scheme, path, _ := strings.Cut(text, ":")
	switch scheme = strings.ToLower(scheme); {
	case scheme == "s3" && strings.HasPrefix(path, "//"):
	case scheme == "s3":
		l.endpoint, path, err = splitURL(path)
	case scheme == "http" || scheme == "https":
		l.endpoint, path, err = splitURL(text)
	default:
		return l, fmt.Errorf("unsupported kind of URL %.20q; %s, or a directory", scheme+":", urlForms)
	}
	if err != nil {
		return l, fmt.Errorf("invalid S3 URL: %w; %s", err, urlForms)
	}
	if m := amazonBucketHost.FindStringSubmatch(l.endpoint.Host); m != nil && !strings.Contains(l.endpoint.Host, ".vpce.") {
		l.endpoint.Host, path = m[2], m[1]+"/"+path
	}
	segments := strings.FieldsFunc(path, func(r rune) bool { return r == '/' })
	if len(segments) == 0 {
		return l, errors.New("the S3 URL names no bucket; " + urlForms)
	}
	l.bucket = segments[0]
	if strings.Contains(l.bucket, ":") {
		return l, errors.New("s3:// must be followed by a bucket, not a host; " + urlForms)
	}
	if err := s3utils.CheckValidBucketName(l.bucket); err != nil {
		return l, fmt.Errorf("invalid S3 URL: %s", strings.ToLower(err.Error()))
	}
	for _, segment := range segments[1:] {
		if segment == "." || segment == ".." || !utf8.ValidString(segment) || strings.ContainsFunc(segment, unicode.IsControl) {
			return l, errors.New(`the prefix of an S3 URL must be UTF-8 without control characters, "." or ".."`)
		}
		l.prefix += segment + "/"
	}
	if len(l.prefix) > maxPrefixLength {
		return l, fmt.Errorf("the prefix of the S3 URL is longer than %d bytes", maxPrefixLength)
	}
	return l, nil
}

// splitURL splits an HTTP or HTTPS URL into its endpoint and its path. The default scheme is https.
func splitURL(text string) (endpoint url.URL, path string, err error) {
	if !strings.Contains(text, "://") {
		text = "https://" + text
	}
	u, err := url.Parse(text)
	switch {
	case err != nil || u.Hostname() == "" || strings.HasSuffix(u.Host, ":") || u.Fragment != "":
		return endpoint, "", errors.New("cannot parse the host, port or path")
	case u.Scheme != "http" && u.Scheme != "https":
		return endpoint, "", errors.New("the scheme must be https or http")
	}
	if port, err := strconv.ParseUint(u.Port(), 10, 16); u.Port() != "" && (err != nil || port == 0) {
		return endpoint, "", errors.New("the port must be 1 to 65535")
	}
	return url.URL{Scheme: u.Scheme, Host: strings.ToLower(u.Host)}, u.Path, nil
}

func parseEndpoint(text string) (url.URL, error) {
	endpoint, path, err := splitURL(strings.TrimSpace(text))
	switch {
	case strings.ContainsAny(text, "@?"):
		err = errors.New("it must not contain credentials or parameters")
	case err == nil && strings.Trim(path, "/") != "":
		err = errors.New("it must not contain a bucket or a path")
	}
	if err != nil {
		return url.URL{}, fmt.Errorf("invalid S3 endpoint: %w; use a URL such as https://s3.example.net:9000", err)
	}
	return endpoint, nil
}

// resolve parses a location and supplies its endpoint. Amazon S3 is the default only if a region is set, so that a
// forgotten endpoint does not send requests there.
func resolve(text string, cfg Config) (location, error) {
	l, err := parseLocation(text)
	switch {
	case err != nil || l.endpoint.Host != "":
	case cfg.Endpoint != "":
		l.endpoint, err = parseEndpoint(cfg.Endpoint)
	case cfg.Region != "":
		l.endpoint = url.URL{Scheme: "https", Host: amazonHost}
	default:
		err = errors.New("no S3 endpoint; use https://HOST/BUCKET/PREFIX, or set AWS_ENDPOINT_URL or the s3 setting endpoint; for Amazon S3, set AWS_REGION or region")
	}
	if err == nil {
		err = checkRegion(l.endpoint, cfg.Region)
	}
	return l, err
}

// String returns the location in a form that parseLocation accepts, if it has an endpoint.
func (l location) String() string {
	u := l.endpoint
	u.Path = strings.TrimSuffix("/"+l.bucket+"/"+l.prefix, "/")
	return u.String()
}
