package session

import (
	"regexp"
	"slices"
	"strings"

	"bsmtpd/mail"
)

// addedSignature matches a DKIM-Signature header that the relay has prepended.
var addedSignature = regexp.MustCompile(`(?m)^DKIM-Signature:.*\n(?:[ \t].*\n)*`)

// signingDomain returns the d= tag of such a header.
func signingDomain(signature string) mail.Domain {
	_, tags, _ := strings.Cut(signature, " d=")
	domain, _, _ := strings.Cut(tags, ";")
	return mail.Domain(domain)
}

// omitProviderSignature removes the provider's DKIM signatures from a job for a smarthost, unless no signature would
// remain. Some smarthosts, such as Amazon SES, reject a message with two. The stored message keeps them all, because
// its next attempt may be direct.
func (e *env) omitProviderSignature(j *job) error {
	added := addedSignature.FindAllString(j.msg.PrependHeaders, -1)
	if len(added) == 0 {
		return nil
	}
	h, err := e.readHeader(j)
	if err != nil {
		return err
	}
	count := len(h.All("DKIM-Signature"))              // including those of the customer's own server
	for _, signature := range slices.Backward(added) { // an Ed25519 signature follows the RSA one, which more receivers support
		// The author's domain signs first, so a second domain is the provider's even if the setting has changed since.
		domain := signingDomain(signature)
		isProviders := domain == e.DKIMDomain() || domain != signingDomain(added[0])
		if isProviders && count > 1 {
			j.msg.PrependHeaders = strings.Replace(j.msg.PrependHeaders, signature, "", 1)
			j.msg.Size -= int64(len(signature))
			j.smallBody = nil
			count--
		}
	}
	return nil
}
