package customer

import (
	"cmp"
	"errors"
	"io"
	"mime/multipart"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

const (
	// maxComposeBytes limits a posted compose form. Files that are too large are read and discarded up to this size,
	// because a browser that cannot finish its upload may show a connection error instead of the form.
	maxComposeBytes = 1 << 30

	maxComposeParts = 10 * wire.MaxDraftFiles
	maxRefusedShown = 10 // refused files that the page names
)

// composeForm is a posted compose form. Its new files are streamed to the API while it is read.
type composeForm struct {
	req      *web.Request
	maxBytes int64 // limit on all attachments together

	values    url.Values
	files     []wire.DraftFile // those kept from the previous page, and the new ones
	refused   []string         // for each file that was not attached, its name and the reason
	truncated bool             // the end of the form was not read
}

// readComposeForm reads the compose form, with or without files.
func readComposeForm(req *web.Request, maxBytes int64) (*composeForm, error) {
	f := &composeForm{req: req, maxBytes: maxBytes, values: url.Values{}}
	if !strings.HasPrefix(strings.ToLower(req.HTTP.Header.Get("Content-Type")), "multipart/") {
		if err := req.HTTP.ParseForm(); err != nil {
			return nil, web.IncompleteForm(err)
		}
		for name, values := range req.HTTP.PostForm {
			for _, value := range values {
				f.addValue(name, value)
			}
		}
		return f, nil
	}
	req.AllowUpload(maxComposeBytes)
	parts, err := req.HTTP.MultipartReader()
	if err == nil {
		err = f.readParts(parts)
	}
	if err != nil && len(f.refused) == 0 {
		return nil, web.IncompleteForm(err)
	}
	f.truncated = err != nil
	return f, nil
}

func (f *composeForm) readParts(parts *multipart.Reader) error {
	remaining := int64(web.MaxFormBytes)
	for range maxComposeParts {
		part, err := parts.NextPart()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if remaining -= int64(len(part.Header.Get("Content-Disposition"))); remaining < 0 { // names are kept too
			return errors.New("the names of the fields and files are too long")
		}
		if name, isFile := uploadedName(part); isFile {
			if err := f.addFile(name, part); err != nil {
				return err
			}
			continue
		}
		value, err := io.ReadAll(io.LimitReader(part, remaining+1))
		if remaining -= int64(len(value)); err != nil || remaining < 0 {
			return cmp.Or(err, errors.New("the text is too long"))
		}
		f.addValue(part.FormName(), string(value))
	}
	return errors.New("too many fields")
}

// uploadedName returns the file name of a part, and whether it is a file. Browsers escape only quotes and line breaks
// in the name, so a MIME parser would misread backslashes.
func uploadedName(part *multipart.Part) (name string, isFile bool) {
	if _, name, isFile = strings.Cut(part.Header.Get("Content-Disposition"), `; filename="`); !isFile {
		return part.FileName(), part.FileName() != ""
	}
	return strings.NewReplacer("%22", `"`, `\"`, `"`, "%0D", " ", "%0A", " ").Replace(strings.TrimSuffix(name, `"`)), true
}

func (f *composeForm) addValue(name, value string) {
	if name != "attachment" {
		f.values.Add(name, value)
		return
	}
	q, _ := url.ParseQuery(value) // the API rejects a damaged ID
	f.files = append(f.files, wire.DraftFile{ID: q.Get("id"), Name: q.Get("name"), Type: q.Get("type"), Size: parseNumber(q.Get("size"))})
}

// attachmentValue encodes an attachment for addValue.
func attachmentValue(file wire.DraftFile) string {
	return url.Values{"id": {file.ID}, "name": {file.Name}, "type": {file.Type}, "size": {strconv.FormatInt(file.Size, 10)}}.Encode()
}

// addFile uploads a file, or records why it is refused. It returns an error if the rest of the form cannot be read.
func (f *composeForm) addFile(name string, part *multipart.Part) error {
	if name == "" { // no file was chosen
		return nil
	}
	remaining := f.maxBytes
	for _, file := range f.files {
		remaining -= file.Size
	}
	if len(f.files) >= wire.MaxDraftFiles {
		f.refuse("compose.file-too-many", "name", name, "max", wire.MaxDraftFiles)
		return nil
	}
	file, err := f.upload(name, part, max(remaining, 0))
	switch _, tooLarge := errors.AsType[*http.MaxBytesError](err); {
	case err == nil:
		f.files = append(f.files, file)
	case tooLarge:
		f.refuse("compose.file-too-large", "name", name, "size", f.req.Site.Formatter(f.req.Lang).Size(f.maxBytes))
		if f.req.HTTP.ContentLength > maxComposeBytes { // reading on would not reach the end
			return err
		}
	default:
		f.refuse("compose.file-failed", "name", name, "why", errorDetail(f.req, err))
	}
	return nil
}

func (f *composeForm) refuse(key string, args ...any) {
	if len(f.refused) < maxRefusedShown {
		f.refused = append(f.refused, f.req.Text(key, args...))
	}
}

// upload passes a file to the API. It returns a *http.MaxBytesError if the file exceeds maxBytes.
func (f *composeForm) upload(name string, part *multipart.Part, maxBytes int64) (wire.DraftFile, error) {
	// The API may return before it has stopped reading, so it gets a pipe instead of the request body.
	r, w := io.Pipe()
	copied := make(chan error, 1)
	go func() {
		_, err := io.Copy(w, http.MaxBytesReader(nil, part, maxBytes))
		w.CloseWithError(err)
		copied <- err
	}()
	file, err := f.req.API.UploadFile(f.req.Ctx, f.req.Login(), name, part.Header.Get("Content-Type"), r)
	r.Close()
	if copyErr := <-copied; copyErr != nil && copyErr != io.ErrClosedPipe {
		err = copyErr
	}
	return file, err
}

func (f *composeForm) value(name string) string { return strings.TrimSpace(f.values.Get(name)) }

// draft returns the message in the form.
func (f *composeForm) draft() wire.DraftMessage {
	number := func(name string) int64 { return parseNumber(f.value(name)) }
	return wire.DraftMessage{
		Key: f.value("key"), From: f.value("from"), To: f.value("to"), Cc: f.value("cc"), Bcc: f.value("bcc"),
		Subject: f.value("subject"), Text: f.values.Get("text"), References: f.value("references"),
		Folder: number("folder"), UID: number("uid"), UIDValidity: uint32(number("uid_validity")),
		Attachments: f.files, Forward: f.value("forward") != "",
		Replaces: wire.DraftRef{UID: number("draft"), UIDValidity: uint32(number("draft_validity"))},
	}
}
