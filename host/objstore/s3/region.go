package s3

import (
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"github.com/minio/minio-go/v7/pkg/s3utils"
	"github.com/minio/minio-go/v7/pkg/signer"
)

var (
	amazonRegion = regexp.MustCompile(`^[a-z]+(?:-[a-z]+)+-[0-9]+$`)
	// fallbackHost matches the hosts that the S3 client uses for a region that it does not know.
	fallbackHost = regexp.MustCompile(`^((?:.+\.)?s3\.(?:dualstack\.)?)us-east-1\.amazonaws\.com$`)
	// signedRegion finds the region in an Authorization header.
	signedRegion = regexp.MustCompile(`/[0-9]{8}/([a-z0-9-]+)/s3/aws4_request,`)
)

// checkRegion returns an error if the endpoint is Amazon S3 and the region cannot be one of Amazon's. That usually
// means that the endpoint of another service was forgotten.
func checkRegion(endpoint url.URL, region string) error {
	if region != "" && s3utils.IsAmazonEndpoint(endpoint) && !amazonRegion.MatchString(region) {
		return fmt.Errorf("%.40q is not a region of Amazon S3; use a lower-case name such as eu-west-1, or set the endpoint of your service", region)
	}
	return nil
}

// updatesRegionAfter reports whether an error code makes the S3 client replace its cached region, so that a retry can
// succeed. The client asks the service for the region unless the settings or the endpoint name it. MinIO's answer can
// be wrong while it starts.
func (s *Store) updatesRegionAfter(code string) bool {
	isDiscovered := s.region == "" && s3utils.GetRegionFromURL(s.location.endpoint) == ""
	return isDiscovered && (code == "AuthorizationHeaderMalformed" || code == "InvalidRegion")
}

// correctRegion sends a request for Amazon S3 to the region for which it is signed. The S3 client has a fixed list of
// regions, and addresses us-east-1 for any other. The signature covers the host, so it is replaced too.
func correctRegion(req *http.Request, k accessKeys) *http.Request {
	host := fallbackHost.FindStringSubmatch(req.URL.Host)
	if host == nil {
		return req
	}
	scope := signedRegion.FindStringSubmatch(req.Header.Get("Authorization"))
	if scope == nil || scope[1] == "us-east-1" {
		return req
	}
	region, domain := scope[1], ".amazonaws.com"
	if strings.HasPrefix(region, "cn-") {
		domain += ".cn"
	}
	req.Host = host[1] + region + domain
	req.URL.Host = req.Host
	return signer.SignV4(*req, k.id, k.secret, k.token, region)
}
