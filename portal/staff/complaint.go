package staff

import (
	"net/http"
	"slices"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// complaintPage leads from a header that somebody has sent along to the customer whose message it was.
type complaintPage struct {
	web.Frame
	Text   string
	Error  string
	Found  *wire.HeaderCheck
	Quoted *wire.Retold // what the text quotes without its header; nil: nothing
}

func newComplaintPage(req *web.Request, text string) *complaintPage {
	return &complaintPage{Frame: web.Frame{Title: "Trace an abuse complaint", Current: "history"}, Text: text}
}

func showComplaintForm(req *web.Request) error {
	return req.Render("complaint", newComplaintPage(req, ""))
}

func traceComplaint(req *web.Request) error {
	p := newComplaintPage(req, req.Form("header"))
	text := wire.HeaderLines(p.Text)
	received := receivedHeaders(text)
	p.Quoted = wire.RetoldIn(quotedText(text))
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

// quotedText is what stands behind a header: its own sender and recipient are those of the complaint.
func quotedText(text string) string {
	if head, quoted, ok := strings.Cut(strings.ReplaceAll(text, "\r", ""), "\n\n"); ok && len(receivedHeaders(head)) > 0 {
		return quoted
	}
	return text
}

// maxReceived is how many Received fields the API takes.
const maxReceived = 30

// maxHeaderBlocks is how many headers of one text are asked about.
const maxHeaderBlocks = 5

// receivedByBlock gives the Received fields of each header in the source of a complaint, the last first: the spam
// stands behind the complaint's own header, which came through here, too. Of one header alone there is none.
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

// receivedHeaders gives the Received fields of a header that somebody has pasted, quoted or not.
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

// isFieldStart tells a new field from the rest of the one before, which pasting may have moved to the left.
func isFieldStart(line string) bool {
	name, _, ok := strings.Cut(line, ":")
	return ok && name != "" && !strings.ContainsAny(name, " \t,;([<")
}
