package blobstore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"ringkv/deploy/ringkv/internal/output"
	"ringkv/hashring/base/machine"
)

// This file decides what a PLACE means. A backup in a place that nobody meant is read back as whole, and is
// missed only when it is needed. So what means something else to a shell or to another tool is refused.

// temporaryVariable lists the directories that vanish when the command ends, such as those of systemd's
// PrivateTmp. The unit or job that runs the command sets it.
const temporaryVariable = "RINGKV_TEMPORARY_DIRS"

// Open returns the place at a folder's path or at s3://BUCKET/FOLDER, without changing anything or sending a
// request. S3's credentials come from the environment, or from the machine's role if useRole is set.
func Open(console *output.Console, location string, useRole bool) (Place, error) {
	if path, ok := strings.CutPrefix(location, "s3://"); ok {
		if matches(unresolved + "|//.")(path) { // earlier backups may be there, so it isn't refused
			console.Hint("PLACE has two slashes in a row, or a variable that no shell has resolved, and is taken as it is")
		}
		return openBucket(console, path, useRole, func(ctx context.Context, network, addr string) (net.Conn, error) {
			return machine.Of(ctx).Dial(ctx, &net.Dialer{Timeout: 30 * time.Second}, network, addr)
		})
	}
	if err := checkFolder(console, location); err != nil {
		return nil, err
	} else if useRole {
		return nil, fmt.Errorf("-s3-role is for s3://BUCKET/FOLDER, and %q is a folder", location)
	}
	return folder(location), nil
}

var (
	// stray matches what a line of a file leaves around a name.
	stray     = regexp.MustCompile(`^[\s\x{feff}]|\s$|\p{Cc}`)
	timeOfDay = regexp.MustCompile(`^[^@:/]*(^|[-_T ])\d\d?:[0-5]\d(\D|$)`)
	fileName  = regexp.MustCompile(`(?i)[^/]\.(gz|tgz|tar|zip|zst|xz|bz2|age|jsonl?|snap)$`)
	hostPort  = regexp.MustCompile(`:\d+$`)
)

// unresolved matches what a shell or a template would have replaced.
const unresolved = `\$[\w{(]|{{|%[A-Z_]{3,}%|%Y|%F\b|\*|` + "`"

const remoteAdvice = "For S3, write s3://BUCKET/FOLDER, and name the service's address in AWS_ENDPOINT_URL. " +
	"Mount any other storage, or copy the files to or from there"

// otherMeanings has the paths that mean something else than a folder of that name. The first match counts.
var otherMeanings = []struct {
	matches       func(string) bool
	means, advice string
}{
	{stray.MatchString, "has white space at an end, or a control character", "Remove that"},
	{matches(`^-$`), "stands for standard input or output", "For those, use ringkv export and ringkv import"},
	{matches(`^~`), "begins with a ~ that no shell has expanded", "Write the whole path"},
	{isUnresolved, "has quotes, a variable or other syntax that no shell has resolved", "Write the path itself"},
	{matches(` --?(keep-days|encrypt-to|gateway|s3-role)`), "has a flag in it", "Leave out the quotes around the arguments"},
	{isRemote, "looks like another machine or a storage service", remoteAdvice},
	{fileName.MatchString, "is named like a file", "Name a folder: each backup is a new file in it"},
}

func matches(pattern string) func(string) bool { return regexp.MustCompile(pattern).MatchString }

// isUnresolved looks at the beginning of a path, and at the folders that it would create.
func isUnresolved(location string) bool {
	for path := filepath.Clean(location); path != filepath.Dir(path) && !isDir(path); path = filepath.Dir(path) {
		if matches(unresolved)(filepath.Base(path)) {
			return true
		}
	}
	return matches(`^([-–—"'“”„‘’|<>]|%\w+%|[A-Z_]+=/)|^[^/]*(` + unresolved + ")")(location)
}

var isServiceAddress = matches(`^(\\\\|s3//|([^/]*\.)?s3\.[^/]+\.[a-z]+(/|$)|` +
	`[^/]*\.(amazonaws\.com|googleapis\.com|windows\.net|cloudflarestorage\.com|digitaloceanspaces\.com)(/|$))`)

// isRemote recognizes HOST:PATH as scp, rsync, rclone and restic do, by a colon before the first slash. It also
// knows network shares, the host names of storage services, and the aliases that MinIO's client begins with.
func isRemote(location string) bool {
	if share, ok := strings.CutPrefix(location, "//"); ok {
		server, _, _ := strings.Cut(share, "/")
		return !isDir("/" + server)
	} else if filepath.IsAbs(location) {
		return false
	}
	first, rest, _ := strings.Cut(location, "/")
	if (first == "s3" || first == "gcs") && rest != "" && !isDir(first) {
		return true
	}
	return (strings.Contains(first, ":") && !timeOfDay.MatchString(first)) || isServiceAddress(location)
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// checkFolder returns an error unless a path means a local folder. One that has another meaning too passes
// with ./ before it, or with a warning if the folder exists.
func checkFolder(console *output.Console, location string) error {
	switch {
	case location == "":
		return errors.New("PLACE is empty: is a variable of the shell not set?")
	case strings.HasPrefix(location, "./"):
		return checkLasting(location)
	case strings.Contains(location, "://") || strings.HasPrefix(location, "s3:"):
		// A URL may have a password or a signature, so the error doesn't repeat it.
		return errors.New("PLACE is neither a folder nor s3://BUCKET/FOLDER. " + remoteAdvice)
	}
	for _, other := range otherMeanings {
		if !other.matches(location) {
			continue
		}
		meant := "write ./ before it"
		if filepath.IsAbs(location) {
			meant = "create it first"
		}
		if !isDir(location) {
			return fmt.Errorf("PLACE %s. %s. If you mean a local folder of that name, %s", other.means,
				other.advice, meant)
		} else if !filepath.IsAbs(location) {
			console.Hint("PLACE %s, but is taken for the local folder %s, which exists. If you mean that, %s",
				other.means, output.Printable(realPath(location)), meant)
		}
		break
	}
	return checkLasting(location)
}

// checkLasting refuses a folder that would vanish with its backups.
func checkLasting(location string) error {
	for _, dir := range filepath.SplitList(os.Getenv(temporaryVariable)) {
		if below, err := filepath.Rel(realPath(dir), realPath(location)); dir != "" && err == nil &&
			filepath.IsLocal(below) {
			return fmt.Errorf("%q would be lost when this command ends, since its unit or job has a temporary %s "+
				"(%s). Name another folder, or s3://BUCKET/FOLDER", location, dir, temporaryVariable)
		}
	}
	return nil
}

// realPath makes a path absolute, and resolves the symbolic links in the part of it that exists.
func realPath(path string) string {
	path, _ = filepath.Abs(path) // without a working directory, no relative path can be written either
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	} else if parent := filepath.Dir(path); path != "" && parent != path {
		return filepath.Join(realPath(parent), filepath.Base(path))
	}
	return path
}

// IsLocalFile reports whether a location is a file, or is missing and named like one.
func IsLocalFile(location string) bool {
	info, err := os.Stat(location)
	if errors.Is(err, fs.ErrNotExist) {
		return fileName.MatchString(location) && !strings.Contains(location, "://") && !isRemote(location)
	}
	return err == nil && !info.IsDir()
}

// splitBucket splits BUCKET/FOLDER. The prefix is empty, or ends in a slash.
func splitBucket(path string) (name, prefix string, err error) {
	name, prefix, _ = strings.Cut(strings.TrimRight(path, "/")+"/", "/")
	const ifMeant = ". If you mean a folder of that name, write s3://BUCKET/./FOLDER"
	switch literal, meant := strings.CutPrefix(prefix, "./"); {
	case strings.Contains(name, "@") || (strings.Contains(name, ":") && strings.Contains(prefix, "@")):
		err = errors.New("s3://BUCKET/FOLDER takes no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	case hostPort.MatchString(name):
		err = errors.New("s3://BUCKET/FOLDER takes no host: name the service's address in AWS_ENDPOINT_URL")
	case !strings.Contains(path, "?") && !stray.MatchString(path):
	case meant:
		prefix = literal
	case strings.Contains(path, "?"):
		err = errors.New("s3://BUCKET/FOLDER takes no query: set AWS_ENDPOINT_URL and AWS_REGION" + ifMeant)
	default:
		err = errors.New("PLACE has white space at an end, or a control character: remove that" + ifMeant)
	}
	return name, prefix, err
}
