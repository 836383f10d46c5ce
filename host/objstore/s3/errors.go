package s3

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"bsmtpd/host"
	"bsmtpd/host/objstore"
)

// Retries. A service that has never replied is probably misconfigured, so it gets fewer attempts.
const (
	maxAttempts      = 9
	maxFirstAttempts = 3
	timeoutAttempts  = 3 // the attempts that a timeout counts as
	firstRetryDelay  = 250 * time.Millisecond
	maxDelayFactor   = 32
	jitterDivisor    = 4 // a delay is longer by up to one part in this many

	maxMessageLength = 300
)

// fullMessage matches the messages of a full store that come with a general code: AccessDenied for the quotas of Garage
// and Backblaze B2, and InternalError if MinIO's disk fills during a write.
var fullMessage = regexp.MustCompile(`(?i)quota is reached|storage cap exceeded|no space left on device`)

// failure is a classified error of one request.
type failure struct {
	kind      error
	cause     error
	temporary bool
}

// retrier counts the failed attempts of an operation.
type retrier struct {
	store    *Store
	op, name string
	attempts int
}

// do calls request until it succeeds or retry gives up.
func (r *retrier) do(ctx context.Context, request func() error) error {
	for {
		err := ctx.Err()
		if err == nil {
			if err = request(); err == nil {
				return nil
			}
		}
		if err := r.retry(ctx, err); err != nil {
			return err
		}
	}
}

// retry waits and returns nil if a failed request should be repeated. Otherwise it returns the operation's error.
func (r *retrier) retry(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	delay := r.store.retryDelay * time.Duration(min(1<<r.attempts, maxDelayFactor))
	if timeout, ok := errors.AsType[net.Error](err); errors.Is(err, errStalled) || ok && timeout.Timeout() {
		r.attempts += timeoutAttempts
	} else {
		r.attempts++
	}
	f := r.store.classify(err)
	if !f.temporary || r.attempts >= maxAttempts || r.attempts >= maxFirstAttempts && !r.store.transport.reached.Load() {
		return objstore.NewError(r.store, r.op, r.name, f.kind, f.cause)
	}
	if err := host.Sleep(ctx, delay+jitter(delay/jitterDivisor)); err != nil { // a caller with a deadline still needs the cause
		return objstore.NewError(r.store, r.op, r.name, f.kind, fmt.Errorf("%w (retries ended: %w)", f.cause, err))
	}
	return nil
}

// jitter returns a duration below limit, so that requests that were throttled together are not repeated together. It
// scrambles the clock, because a generator of package host must not be shared between goroutines.
func jitter(limit time.Duration) time.Duration {
	const multiplier = 0x9e3779b97f4a7c15 // Fibonacci hashing
	return time.Duration(uint64(time.Now().UnixNano()) * multiplier >> 8 % uint64(max(limit, 1)))
}

// classify explains an error of the S3 client. The cause does not wrap err, whose text may contain secrets and whose
// io.ErrUnexpectedEOF must not be taken for a short object.
func (s *Store) classify(err error) failure {
	if response, ok := errors.AsType[minio.ErrorResponse](err); ok {
		return s.classifyResponse(response)
	}
	if wrapper, ok := errors.AsType[*url.Error](err); ok {
		err = wrapper.Err
	}
	service := s.location.endpoint.Host
	if service == amazonHost && s.region != "" {
		service = "Amazon S3 in region " + s.region
	}
	text := s.clean(host.SimplifyError(err).Error())
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return failure{kind: objstore.ErrInvalid, cause: fmt.Errorf("%s; for a private CA, set the s3 setting ca_file or AWS_CA_BUNDLE", text)}
	}
	switch {
	case errors.Is(err, http.ErrSchemeMismatch):
		return failure{kind: objstore.ErrInvalid, cause: errors.New("the service does not use TLS; enable TLS there, or use http:// in the endpoint")}
	case errors.Is(err, errNotS3), errors.Is(err, errIgnoredRange):
		return failure{kind: objstore.ErrInvalid, cause: errors.New(text)}
	}
	return failure{objstore.ErrUnreachable, fmt.Errorf("%s is unreachable: %s", service, text), true}
}

func (s *Store) classifyResponse(e minio.ErrorResponse) failure {
	reply := s.clean(e.Code + ": " + e.Message)
	if strings.Contains(e.Code, " ") { // not an S3 error, so the code is the HTTP status and the message is a whole page
		reply = s.clean("HTTP status " + e.Code)
	}
	permanent := func(kind error, format string, args ...any) failure {
		return failure{kind: kind, cause: fmt.Errorf("%s (%s)", fmt.Sprintf(format, args...), s.clean(e.Code))}
	}
	switch e.Code {
	case "NoSuchKey":
		return failure{kind: objstore.ErrNotFound}
	case "NoSuchBucket":
		return permanent(objstore.ErrInvalid, "the bucket %s does not exist; check its name, or create it", s.location.bucket)
	case "InvalidAccessKeyId":
		return permanent(objstore.ErrDenied, "the service does not know the access key; check the credentials and the endpoint")
	case "SignatureDoesNotMatch":
		return permanent(objstore.ErrDenied, "the secret key is wrong for this access key")
	case "ExpiredToken", "InvalidToken", "InvalidTokenId":
		return permanent(objstore.ErrDenied, "the session token is invalid or has expired; renew the credentials")
	case "RequestTimeTooSkewed":
		return permanent(objstore.ErrDenied, "the clocks of this host and the service differ too much; synchronize them")
	case "AuthorizationHeaderMalformed", "InvalidRegion", "PermanentRedirect", "TemporaryRedirect", "IllegalLocationConstraintException":
		if e.Region != "" {
			cause := fmt.Errorf("the bucket is in region %s; correct the s3 setting region or AWS_REGION (%s)", s.clean(e.Region), e.Code)
			return failure{kind: objstore.ErrInvalid, cause: cause, temporary: s.updatesRegionAfter(e.Code)}
		}
		return failure{kind: objstore.ErrInvalid, cause: fmt.Errorf("check the region and the endpoint (%s)", reply)}
	case "QuotaExceeded", "XMinioAdminBucketQuotaExceeded":
		return permanent(objstore.ErrFull, "the quota of the bucket or its owner is used up; raise it or delete data")
	case "PreconditionFailed":
		return permanent(nil, "the object was replaced while it was being read")
	case "InvalidObjectState":
		return permanent(objstore.ErrDenied, "the object is in an archive storage class; restore it, and remove the lifecycle rule that archives objects")
	case "SlowDown", "Throttling", "ThrottlingException", "KMS.ThrottlingException", "RequestLimitExceeded", "RequestThrottled":
		return failure{objstore.ErrUnreachable, fmt.Errorf("the service is throttling requests (%s)", reply), true}
	case "RequestTimeout", "BadDigest", "IncompleteBody", "OperationAborted", "ConditionalRequestConflict":
		return failure{objstore.ErrUnreachable, fmt.Errorf("the service keeps failing (%s)", reply), true}
	}
	switch status := e.StatusCode; {
	case status == http.StatusInsufficientStorage:
		return permanent(objstore.ErrFull, "the service has no free space")
	case fullMessage.MatchString(e.Message):
		return failure{kind: objstore.ErrFull, cause: fmt.Errorf("the quota or the free space is used up (%s)", reply)}
	case status == http.StatusForbidden || status == http.StatusUnauthorized:
		return failure{kind: objstore.ErrDenied, cause: fmt.Errorf("access denied; the key needs permission to list the bucket and to get, put and delete objects (%s)", reply)}
	case status >= 500 && status != http.StatusNotImplemented || status == http.StatusTooManyRequests || status == http.StatusRequestTimeout:
		return failure{objstore.ErrUnreachable, fmt.Errorf("the service keeps failing (%s)", reply), true}
	case status == http.StatusBadRequest && s.location.endpoint.Scheme == "http" && strings.Contains(e.Message, "HTTPS"):
		return failure{kind: objstore.ErrInvalid, cause: errors.New("the service requires TLS; use https:// in the endpoint")}
	}
	return failure{kind: objstore.ErrInvalid, cause: fmt.Errorf("the service rejected the request (%s)", reply)}
}

// clean makes the service's text safe for logs and terminals.
func (s *Store) clean(text string) string { //textmatch: redacts secrets
	for _, secret := range []string{s.keys.secret, s.keys.token} {
		if secret != "" {
			text = strings.ReplaceAll(text, secret, "[secret]")
		}
	}
	return objstore.Printable(text, maxMessageLength)
}
