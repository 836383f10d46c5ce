package diagnose

import (
	"context"
	"fmt"
	"net/netip"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/topology"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
)

// SenderHandler ranks outbound senders, and traces a message to its sender by its headers.
type SenderHandler struct {
	Node          Node
	Hostname      string
	PushSourceIPs func() []netip.Addr

	Addresses *topology.Addresses
}

// RegisterHeader adds the endpoint that verifies the filter's summary header. The signing keys are secret, so the
// server must do the check. The client sends only the header fields, not the body.
func (h *SenderHandler) RegisterHeader(a huma.API) {
	endpoint.NewGroup(a, "messages").ForAccount(endpoint.ByCaller).WithReadScope().Handle("POST", "/header/check", "check-header",
		"Check from its headers whether a message passed through this system", h.checkHeader)
}

func (h *SenderHandler) checkHeader(ctx context.Context, in *struct{ Body wire.HeaderFields }) (*endpoint.Response[wire.HeaderCheck], error) {
	keys, err := h.Node.Policy().Keys()
	if err != nil {
		return nil, err
	}
	id := policy.MessageIdentity{MessageID: in.Body.MessageID, Date: in.Body.Date, From: in.Body.From}
	result, sum := policy.Absent, policy.Summary{}
	for _, value := range in.Body.Summary { // there may be a forged header as well as the genuine one
		summary, status := policy.VerifySummary(value, keys, id)
		if result == policy.Absent || status == policy.Genuine {
			result, sum = status, summary
		}
		if status == policy.Genuine {
			break
		}
	}
	out := wire.HeaderCheck{Result: string(result)}
	if out.Means, out.Advice = h.describeStatus(result); result == policy.Absent && len(in.Body.Received) == 0 {
		out.Means = "the message cannot be traced because it has no Received headers"
		out.Advice = "ask for the message source (\"Internet headers\"). To look up an address or name: bsmtpd find ADDRESS"
	}
	if result == policy.Genuine { // the contents of an unverified header cannot be trusted
		out.Verdict, out.Score, out.Node, out.Time = sum.Verdict.String(), sum.Score, sum.Node, sum.At.Std()
		if sum.Unfiltered {
			out.Verdict, out.Advice = policy.Unfiltered, "no action needed"
			out.Means = "this message passed through our servers, but the inbound filter did not check it"
		}
	}
	if err := h.traceOrigin(endpoint.CallerOf(ctx), in.Body.Received, &out); err != nil {
		return nil, err
	}
	return endpoint.Respond(out), nil
}

// describeStatus returns the explanation and the advice for the result of verifying a summary header.
func (h *SenderHandler) describeStatus(status policy.SummaryStatus) (meaning, advice string) {
	sources := "our servers (\"bsmtpd delivery sources\" lists their addresses)"
	if addrs := h.PushSourceIPs(); len(addrs) > 0 {
		var parts []string
		for _, a := range addrs {
			parts = append(parts, a.String())
		}
		sources = strings.Join(parts, ", ") + " and our other server addresses"
	}
	restrictAdvice := fmt.Sprintf("restrict port 25 on your mail server to connections from %s", sources)
	switch status {
	case policy.Genuine:
		return "this message passed through our servers, and the filter verdict shown is authentic",
			"no action needed; if the verdict is wrong, adjust the filter settings or allowlist the sender (\"bsmtpd allow add\")"
	case policy.Altered:
		return "the filter header does not match this message: it was forged or copied, or other software changed Message-ID, Date or From",
			"do not trust the filter header. If our servers are not in the Received headers, the message bypassed them; " + restrictAdvice
	case policy.Expired:
		return "the filter header is too old to verify because its signing key has been deleted", "no action needed"
	}
	return "this message did not pass through our servers on its way to you, so your mail server accepts mail directly from other hosts. " +
		"The header is also missing from older unfiltered mail, and from a message that it would have made too large for your server", restrictAdvice
}
