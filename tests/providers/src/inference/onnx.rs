//! ONNX models: a published one of sentence-transformers, and a tiny one that these tests generate.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::json;
use wattle_contracts::artifact;
use wattle_contracts::id::Digest;
use wattle_node_providers::backends::Settings;
use wattle_runtime::value::inference::{InferenceError, InferenceReply, InferenceRequest};
use wattle_tests::requirement::left_out;

use crate::backends::ONNX;
use crate::inference::{Can, check_when_loaded, conforms, cosine, embed, models, texts};

/// A published model, whose results for the test texts are known and reproducible. `cargo xtask setup` downloads it.
fn published() -> Option<PathBuf> {
    let models = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/models");
    models.join("all-MiniLM-L6-v2").canonicalize().ok()
}

/// Texts with the number of their tokens and the start of their vector, from Python's `tokenizers` and ONNX Runtime.
const REFERENCE: &[(&str, u32, [f32; 3])] = &[
    ("The oven on line 2 is too hot.", 11, [-0.0073, -0.0130, -0.0039]),
    ("", 2, [-0.1188, 0.0483, -0.0025]),
    ("今天天气很好", 8, [0.0192, 0.1300, 0.0676]),
    ("烤箱温度过高，请停机。", 13, [0.0182, 0.1345, 0.0547]),
    ("東京でラーメンを食べました", 15, [0.0257, 0.0605, 0.0475]),
    ("ガス漏れ、ﾊﾟﾝ", 8, [-0.0250, 0.0499, 0.0272]),
    ("안녕하세요 세계", 15, [-0.0519, 0.1006, 0.0317]),
    ("مرحباً بالعالم", 14, [0.0034, 0.0754, -0.0243]),
    ("שָׁלוֹם עולם", 10, [0.0136, 0.1063, -0.0192]),
    ("เตาอบร้อนเกินไป", 3, [-0.0416, -0.0247, 0.0779]),
    ("मशीन बंद हो गई है", 12, [0.0029, 0.0703, 0.0074]),
    ("Печь перегрелась, ёж и йод", 24, [0.0030, 0.0882, 0.0345]),
    ("Ο ΦΟΎΡΝΟΣ είναι ζεστός", 19, [-0.0398, 0.1472, 0.0499]),
    ("Crème brûlée à São Paulo", 10, [0.0140, -0.0227, -0.0258]),
    ("Cre\u{300}me bru\u{302}le\u{301}e", 7, [0.0142, -0.0537, -0.0093]),
    ("Lò nướng quá nóng", 9, [-0.0622, 0.0545, -0.0106]),
    ("İSTANBUL Straße ǅ", 6, [0.0829, 0.0378, -0.0148]),
    ("Tea 🍵 for 👩\u{200d}🔧 ❤\u{fe0f}", 7, [-0.0814, 0.0203, 0.0935]),
    ("\u{feff}re\u{ad}fund\u{200b} now", 5, [-0.0425, -0.0120, 0.0524]),
    ("a\u{0}b\u{7}c\u{1b}[0m\u{fffd}", 6, [0.0723, 0.0913, -0.0847]),
    ("tab\tline\r\nbreak\u{a0}and\u{3000}space", 7, [-0.0301, -0.0023, 0.0413]),
    ("ＡＢＣ ﬁne ½ ²", 7, [-0.0050, 0.0365, 0.0664]),
    ("“quoted” — it’s 3.14€…", 14, [-0.0379, 0.0365, -0.0436]),
    ("a [SEP] b [MASK]", 6, [-0.0846, -0.0089, -0.0167]),
    ("pump 2号 ошибка №7", 12, [-0.0238, 0.0590, -0.0297]),
];

fn settings(folder: &Path) -> Settings {
    [("model".to_owned(), folder.to_str().unwrap().to_owned())].into()
}

#[tokio::test]
async fn a_published_model_embeds_texts_as_its_authors_do() {
    let Some(folder) = published() else {
        left_out(
            "models from ONNX files",
            "all-MiniLM-L6-v2 is not there; `cargo xtask setup` downloads it",
        );
        return;
    };
    let onnx = models(&ONNX, &settings(&folder));
    conforms("`onnx`: all-MiniLM-L6-v2", &*onnx, &[(Can::Embed, "all-minilm-l6-v2")]).await;
    // The expected values are from ONNX Runtime, with the tokenizer and the pooling that the model's page describes.
    let found = embed(
        &*onnx,
        &[
            "This is an example sentence",
            "Each sentence is converted",
            "A cat sits on the mat.",
            "A kitten is sitting on a rug.",
        ],
    )
    .await;
    assert_eq!((found.tokens, found.vectors[0].len()), (7 + 6 + 9 + 10, 384));
    for (one, other, known) in [(0, 1, 0.40), (2, 3, 0.70), (0, 2, -0.06)] {
        let found = cosine(&found.vectors[one], &found.vectors[other]);
        assert!((found - known).abs() < 0.01, "{one} and {other}: {found} instead of {known}");
    }
    for (text, tokens, start) in REFERENCE {
        let found = embed(&*onnx, &[text]).await;
        assert_eq!(found.tokens, *tokens, "{text:?}");
        let is_near = found.vectors[0].iter().zip(start).all(|(a, b)| (a - b).abs() < 2e-4);
        assert!(is_near, "{text:?}: {:?} instead of {start:?}", &found.vectors[0][..3]);
    }
}

#[tokio::test]
async fn a_model_with_labels_classifies_texts() {
    let folder = tempfile::tempdir().unwrap();
    write_classifier(folder.path());
    let onnx = models(&ONNX, &settings(folder.path()));
    let name = folder.path().file_name().unwrap().to_str().unwrap();
    conforms("`onnx`: a classifier", &*onnx, &[(Can::Classify, name)]).await;
    // The same model, packed as it is for an app.
    let packed = pack(folder.path());
    let mut signed = settings(&packed);
    signed.insert("name".into(), "small".into());
    conforms("`onnx`: a classifier, signed", &*models(&ONNX, &signed), &[(Can::Classify, "small")])
        .await;
    fs::write(&packed, b"x").unwrap();
    let why = check_when_loaded(&*models(&ONNX, &signed)).await.unwrap_err().to_string();
    assert!(why.contains("damaged"), "{why}");

    let long = || InferenceRequest::Classify(vec!["bad ".repeat(600)]);
    let error = onnx.ask("default", long()).await.unwrap_err();
    let InferenceError::TooLarge(why) = error else { panic!("it is refused: {error:?}") };
    assert!(why.contains("text 1 has 600 tokens") && why.contains("`truncate`"), "{why}");
    let mut truncating = settings(folder.path());
    truncating.insert("truncate".into(), "true".into());
    let reply = models(&ONNX, &truncating).ask("default", long()).await.unwrap();
    let InferenceReply::Classification(found) = reply else { panic!("it classifies") };
    assert_eq!((found.tokens, &*found.labels[0][0].name), (512, "NEGATIVE"));

    let huge = || InferenceRequest::Classify(vec![format!("good{}", "\u{3000}".repeat(100_000))]);
    let error = onnx.ask("default", huge()).await.unwrap_err();
    assert!(matches!(&error, InferenceError::TooLarge(why) if why.contains("300004 bytes")));
    let reply = models(&ONNX, &truncating).ask("default", huge()).await.unwrap();
    assert!(matches!(reply, InferenceReply::Classification(found) if found.tokens == 3));
}

/// Classifies "good" after replacing one part of the tokenizer. Returns the number of tokens.
async fn with_part(name: &str, part: serde_json::Value) -> Result<u32, InferenceError> {
    let folder = tempfile::tempdir().unwrap();
    write_classifier(folder.path());
    let path = folder.path().join("tokenizer.json");
    let mut file: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    file[name] = part;
    fs::write(path, file.to_string()).unwrap();
    let request = InferenceRequest::Classify(texts(&["good"]));
    match models(&ONNX, &settings(folder.path())).ask("default", request).await? {
        InferenceReply::Classification(found) => Ok(found.tokens),
        other => panic!("it classifies: {other:?}"),
    }
}

#[tokio::test]
async fn a_malformed_tokenizer_is_an_error_and_its_padding_is_ignored() {
    let doubling = json!({ "type": "Replace", "pattern": { "String": "o" }, "content": "oo" });
    let unknown = json!([{ "SpecialToken": { "id": "[X]", "type_id": 0 } }]);
    let template = json!({ "type": "TemplateProcessing", "single": unknown, "pair": [], "special_tokens": {} });
    for (name, part, expected) in [
        ("model", json!(7), "not a valid tokenizer"),
        // The library panics on these two.
        (
            "normalizer",
            json!({ "type": "Precompiled", "precompiled_charsmap": "!" }),
            "not a valid",
        ),
        ("post_processor", template, "not a valid tokenizer"),
        (
            "normalizer",
            json!({ "type": "Sequence", "normalizers": vec![doubling; 64] }),
            "16 times",
        ),
        ("model", json!({ "type": "Unigram", "vocab": [["a".repeat(99_999), 0.0]] }), "1024 bytes"),
        ("model", json!({ "type": "WordPiece", "vocab": {} }), "[UNK]"),
        ("model", json!({ "type": "WordPiece", "vocab": { "good": u32::MAX } }), "out of range"),
    ] {
        let error = with_part(name, part).await.unwrap_err();
        assert!(
            matches!(&error, InferenceError::Failed(why) if why.contains(expected)),
            "{error:?}"
        );
    }
    let padding = json!({
        "strategy": { "Fixed": 1_u64 << 40 },
        "direction": "Right", "pad_id": 0, "pad_type_id": 0, "pad_token": "[PAD]",
    });
    assert_eq!(with_part("padding", padding).await.unwrap(), 3);
}

#[tokio::test]
async fn a_model_that_is_missing_is_found_when_it_comes() {
    let folder = tempfile::tempdir().unwrap();
    let onnx = models(&ONNX, &settings(folder.path()));
    let request = || InferenceRequest::Classify(texts(&["good"]));
    let why = check_when_loaded(&*onnx).await.unwrap_err().to_string();
    assert!(why.contains(folder.path().to_str().unwrap()) && why.contains("model.onnx"), "{why}");
    let error = onnx.ask("default", request()).await.unwrap_err();
    assert!(matches!(&error, InferenceError::Failed(why) if why.contains("model.onnx")));
    write_classifier(folder.path());
    assert!(onnx.ask("default", request()).await.is_ok());
}

/// Packs a model's files into one file beside them, which is named after its digest.
fn pack(folder: &Path) -> PathBuf {
    let files = ["config.json", "tokenizer.json", "model.onnx"]
        .map(|name| (name.to_owned(), fs::read(folder.join(name)).unwrap()));
    let packed = artifact::of_files(&files.into()).unwrap();
    let path = folder.join(format!("{}.wasm", Digest::of(&packed).hex()));
    fs::write(&path, packed).unwrap();
    path
}

/// The small model's vocabulary, with each word's logits for `NEGATIVE` and `POSITIVE`.
const WORDS: [(&str, [f32; 2]); 6] = [
    ("[PAD]", [0.0, 0.0]),
    ("[UNK]", [0.0, 0.0]),
    ("[CLS]", [0.0, 0.0]),
    ("[SEP]", [0.0, 0.0]),
    ("good", [-1.0, 1.0]),
    ("bad", [1.0, -1.0]),
];

/// Writes a model whose logits are the sums of those of a text's words.
fn write_classifier(folder: &Path) {
    let vocabulary: serde_json::Map<_, _> =
        WORDS.iter().enumerate().map(|(id, (word, _))| ((*word).into(), json!(id))).collect();
    let tokenizer = json!({
        "added_tokens": [],
        "normalizer": { "type": "BertNormalizer", "lowercase": true, "strip_accents": null },
        "pre_tokenizer": { "type": "BertPreTokenizer" },
        "post_processor": { "type": "BertProcessing", "cls": ["[CLS]", 2], "sep": ["[SEP]", 3] },
        "model": { "type": "WordPiece", "vocab": vocabulary },
    });
    let config = json!({ "id2label": { "0": "NEGATIVE", "1": "POSITIVE" }, "pad_token_id": 0 });
    fs::write(folder.join("tokenizer.json"), tokenizer.to_string()).unwrap();
    fs::write(folder.join("config.json"), config.to_string()).unwrap();
    // Write the graph last: the model counts as present once it exists.
    fs::write(folder.join("model.onnx"), graph()).unwrap();
}

/// Encodes the model in ONNX, with the field numbers of `onnx.proto`.
fn graph() -> Vec<u8> {
    let numbers: Vec<u8> =
        WORDS.iter().flat_map(|(_, said)| said).flat_map(|number| number.to_le_bytes()).collect();
    let rows = WORDS.len() as u8;
    let weights =
        [number(1, rows), number(1, 2), number(2, FLOAT), bytes(8, b"words"), bytes(9, &numbers)];
    let look_up =
        [bytes(1, b"words"), bytes(1, b"input_ids"), bytes(2, b"said"), bytes(4, b"Gather")];
    let axes = [bytes(1, b"axes"), number(8, 1), number(20, INTS)].concat();
    let flat = [bytes(1, b"keepdims"), number(3, 0), number(20, INT)].concat();
    let add = [
        bytes(1, b"said"),
        bytes(2, b"logits"),
        bytes(4, b"ReduceSum"),
        bytes(5, &axes),
        bytes(5, &flat),
    ];
    let graph = [
        bytes(1, &look_up.concat()),
        bytes(1, &add.concat()),
        bytes(2, b"classifier"),
        bytes(5, &weights.concat()),
        bytes(11, &tensor(b"input_ids", INT64)),
        bytes(12, &tensor(b"logits", FLOAT)),
    ];
    let version = bytes(8, &number(2, 11));
    [number(1, 6), bytes(7, &graph.concat()), version].concat()
}

/// The ONNX codes of data types and attribute types.
const FLOAT: u8 = 1;
const INT64: u8 = 7;
const INT: u8 = 2;
const INTS: u8 = 7;

/// A value with two dimensions of any size.
fn tensor(name: &[u8], kind: u8) -> Vec<u8> {
    let shape = [bytes(1, &bytes(2, b"texts")), bytes(1, &bytes(2, b"each"))].concat();
    let tensor = [number(1, kind), bytes(2, &shape)].concat();
    [bytes(1, name), bytes(2, &bytes(1, &tensor))].concat()
}

/// A field of a message with a small number.
fn number(field: u8, value: u8) -> Vec<u8> {
    [varint(usize::from(field) << 3), varint(value.into())].concat()
}

/// A field with a text, bytes or another message.
fn bytes(field: u8, value: &[u8]) -> Vec<u8> {
    [varint(usize::from(field) << 3 | 2), varint(value.len()), value.to_vec()].concat()
}

fn varint(mut value: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value > 0x7f {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
    bytes
}
