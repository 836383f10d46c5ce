package staff

import (
	"net/http"
	"slices"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// complaintPage is the template data of the page that traces the headers in an abuse complaint to the customer who
// sent the message.
type complaintPage struct {
	web.Frame
	Text   string
	Error  string
	Found  *wire.HeaderCheck
	Quoted *wire.InlineForward // a message forwarded inline without its original header; nil if there is none
}

func newComplaintPage(req *web.Request, text string) *complaintPage {
	return &complaintPage{Title: "Trace an abuse complaint", Current: "history", Text: text}
}

func showComplaintForm(req *web.Request) error {
	return req.Render("complaint", newComplaintPage(req, ""))
}

func traceComplaint(req *web.Request) error {
	p := newComplaintPage(req, req.Form("header"))
	text := wire.HeaderLines(p.Text)
	received := receivedHeaders(text)
	p.Quoted = wire.FindInlineForward(quotedText(text))
	if len(received) == 0 {
		p.Error = "No Received header found. In the mail client, look for “View source” or “Internet headers”."
		return req.RenderStatus("complaint", http.StatusUnprocessableEntity, p)
	}
	var result wire.HeaderCheck
	for _, headers := range append(receivedByBlock(text), received) {
		var err error
		if result, err = req.API.CheckHeader(req.Ctx, wire.HeaderFields{Summary: []string{}, Received: headers}); err != nil {
			return err
		}
		if result.Message != nil {
			break
		}
	}
	result.Means, result.Advice = capitalize(result.Means), capitalize(result.Advice)
	p.Found = &result
	return req.Render("complaint", p)
}

// quotedText strips the complaint's own header from text, if present. That header names the sender and recipient of
// the complaint, not of the reported message.
func quotedText(text string) string {
	if head, quoted, ok := strings.Cut(strings.ReplaceAll(text, "\r", ""), "\n\n"); ok && len(receivedHeaders(head)) > 0 {
		return quoted
	}
	return text
}

// maxReceived is the most Received fields that the API accepts in one request.
const maxReceived = 30

// maxHeaderBlocks limits the header blocks that are checked for one complaint.
const maxHeaderBlocks = 5

// receivedByBlock returns the Received fields of each header block in a complaint, last block first. The reported
// message follows the complaint's own header, which also passed through this server and would match too. It returns
// nil if there are fewer than two blocks.
func receivedByBlock(text string) (blocks [][]string) {
	var block strings.Builder
	flush := func() {
		if fields := receivedHeaders(block.String()); len(fields) > 0 {
			blocks = append(blocks, fields)
		}
		block.Reset()
	}
	for line := range strings.Lines(text) {
		if strings.Trim(line, ">| \t\r\n") == "" {
			flush()
		}
		block.WriteString(line)
	}
	flush()
	if len(blocks) < 2 {
		return nil
	}
	slices.Reverse(blocks)
	return blocks[:min(len(blocks), maxHeaderBlocks)]
}

// receivedHeaders returns the unfolded values of the Received fields in pasted text, which may be quoted.
func receivedHeaders(text string) (values []string) {
	const name = "received:"
	inReceived := false
	for line := range strings.Lines(text) {
		line = strings.TrimRight(strings.TrimLeft(line, ">| "), "\r\n")
		switch {
		case len(line) >= len(name) && strings.EqualFold(line[:len(name)], name):
			if inReceived = len(values) < maxReceived; inReceived {
				values = append(values, line[len(name):])
			}
		case inReceived && !isFieldStart(line) && line != "":
			values[len(values)-1] += " " + line
		default:
			inReceived = false
		}
	}
	return values
}

// isFieldStart reports whether line begins a header field. It does not rely on indentation, which pasting may have
// stripped from continuation lines.
func isFieldStart(line string) bool {
	name, _, ok := strings.Cut(line, ":")
	return ok && name != "" && !strings.ContainsAny(name, " \t,;([<")
}
