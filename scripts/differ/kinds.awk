# Counts differences by their likely kind, judged by the text alone, and prints the first of each kind.
BEGIN { FS = "\t" }
{
    here = $3; there = $4
    gsub(/-nan/, "nan", here); gsub(/-nan/, "nan", there)
    kind = "other"
    if (here == there) kind = "sign of NaN"
    else if ($2 ~ /word\[/) kind = "word[n > 3]"
    else if ($2 ~ /260 constants.*mode or/) kind = "over 255 constants"
    else if ($2 ~ /utf8.codes/) kind = "utf8.codes"
    else if ($2 ~ /break/) kind = "closing after break"
    else if ($2 ~ /string.(un)?pack/) kind = "string.pack"
    else if ($2 ~ /string.format/) kind = "string.format"
    else if ($2 ~ /\^|math.(a?(sin|cos|tan)|exp|log)/) kind = "mathematics"
    if (!count[kind]++) first[kind] = $0
}
END { for (kind in count) printf "%7d %s: %s\n", count[kind], kind, first[kind] }
