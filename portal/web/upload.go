package web

import (
	"io"
	"net/http"
	"time"

	"bsmtpd/mail"
)

// uploadResponseTimeout is the timeout for the response to an upload, which may take longer than a page.
const uploadResponseTimeout = 2 * time.Minute

// IncompleteForm returns the error for a form that could not be read, for example after a timeout.
func IncompleteForm(cause error) error {
	return mail.Failf(mail.Invalid, "the form did not arrive completely (%v); go back and try again", cause)
}

// readPostedForm reads a posted form, so that no handler takes an incomplete one for empty. It leaves multipart bodies unread.
func (req *Request) readPostedForm() error {
	if req.HTTP.Method != http.MethodPost {
		return nil
	}
	if err := req.HTTP.ParseForm(); err != nil {
		return IncompleteForm(err)
	}
	return nil
}

// AllowUpload raises the size limit of the request body from MaxFormBytes to maxBytes. The handler must stream the
// body, and must call AllowUpload before it reads any form value.
func (req *Request) AllowUpload(maxBytes int64) {
	req.HTTP.Body = http.MaxBytesReader(req.Writer, uploadBody{req.rawBody, http.NewResponseController(req.Writer)}, maxBytes)
}

// uploadBody renews the connection's write deadline while a request body is read.
type uploadBody struct {
	io.ReadCloser
	rc *http.ResponseController
}

// Read implements io.Reader.
func (b uploadBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.rc.SetWriteDeadline(time.Now().Add(uploadResponseTimeout))
	return n, err
}
