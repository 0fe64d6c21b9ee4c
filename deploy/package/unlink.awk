# Prints a page of the manual, with plain text in place of each link to a file that isn't installed, such as source code.
# dir is the directory of the installed page.
{ text = text $0 "\n" }

END {
	while (match(text, /\[[^][]*\]\([A-Za-z0-9_.\/@-]+(#[^)]*)?\)/)) {
		printf "%s", substr(text, 1, RSTART - 1)
		link = substr(text, RSTART, RLENGTH)
		text = substr(text, RSTART + RLENGTH)
		middle = index(link, "](")
		file = substr(link, middle + 2)
		sub(/[#)].*/, "", file)
		if (!(file in installed))
			installed[file] = system("test -e '" dir "/" file "'") == 0
		printf "%s", installed[file] ? link : substr(link, 2, middle - 2)
	}
	printf "%s", text
}
