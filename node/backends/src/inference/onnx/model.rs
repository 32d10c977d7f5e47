//! A loaded model: its graph, inputs and output.

use std::collections::BTreeMap;
use std::iter;
use std::sync::Arc;

use rten::{NodeId, RunOptions, ThreadPool, Value, ValueOrView};
use serde::Deserialize;
use wattle_node_providers::error::BackendError;
use wattle_node_providers::inference::normalize;
use wattle_runtime::value::inference::{
    Classification, Embeddings, InferenceError, InferenceReply, InferenceRequest,
};

use super::files::{ModelFiles, Pooling};
use super::folder::Folder;
use super::labels::Labels;
use super::tokenizer::TextTokenizer;

/// Maximum number of tokens in one batch, including padding. Memory use grows with this, and with the square of the
/// longest text.
const MAX_BATCH_TOKENS: usize = 2048;

/// The maximum number of tokens per text for a model that specifies none.
const DEFAULT_MAX_TOKENS: usize = 512;

pub(super) struct Model {
    name: String,
    graph: rten::Model,
    threads: Arc<ThreadPool>,
    inputs: Vec<(NodeId, Input)>,
    output: (NodeId, Output),
    tokenizer: TextTokenizer,
    /// The token that pads shorter texts.
    padding: i32,
}

/// An input of the graph, with one value per token.
enum Input {
    Token,
    /// The attention mask: 1 for a token, and 0 for padding.
    Mask,
    /// The segment of a token. It is always 0, since texts are not paired.
    Segment,
}

/// The kind of output of a graph.
enum Output {
    /// A vector for each token.
    Tokens(Pooling),
    /// A vector for each text.
    Texts,
    /// A number for each label.
    Labels(Labels),
}

/// A text's index in the request, and its tokens.
type Text = (usize, Vec<i32>);

/// The relevant parts of `config.json`.
#[derive(Deserialize)]
struct Config {
    id2label: Option<BTreeMap<String, String>>,
    problem_type: Option<String>,
    max_position_embeddings: Option<usize>,
    pad_token_id: Option<i32>,
}

/// The relevant parts of `tokenizer_config.json`. Some models have a length there that overflows any integer.
#[derive(Default, Deserialize)]
struct TokenizerConfig {
    model_max_length: Option<f64>,
}

/// The relevant parts of `1_Pooling/config.json`, which models of sentence-transformers have.
#[derive(Default, Deserialize)]
struct PoolingConfig {
    pooling_mode_cls_token: Option<bool>,
    pooling_mode_mean_tokens: Option<bool>,
}

impl Model {
    /// Loads a model from its files. This takes seconds for a large one.
    pub(super) fn load(files: &ModelFiles) -> Result<Self, BackendError> {
        let (folder, name) = (files.open()?, files.name().to_owned());
        let graph = folder.graph(files.file.as_deref())?;
        let config: Config = folder.json("config.json")?;
        let most = most_tokens(&config, &folder.json_if_there("tokenizer_config.json")?);
        let wrong = |error: BackendError| error.context(format!("the model `{name}`"));
        let tokenizer = TextTokenizer::new(&folder.text("tokenizer.json")?, most, files.truncate)
            .map_err(|error| wrong(error.context("tokenizer.json")))?;
        let inputs = inputs(&graph).map_err(|why| wrong(BackendError::Unsupported(why.into())))?;
        let padding = config.pad_token_id.unwrap_or_default();
        let output = output(&graph, config, (&folder, files.pooling)).map_err(wrong)?;
        let threads = Arc::new(ThreadPool::with_num_threads(files.threads));
        Ok(Self { name, graph, threads, inputs, output, tokenizer, padding })
    }

    /// Executes `request`, unless it is cancelled meanwhile.
    pub(super) fn ask(
        &self,
        request: InferenceRequest,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<InferenceReply, InferenceError> {
        let model = self.name.clone();
        let unsupported = |can: &str| {
            Err(InferenceError::Unsupported(format!("the model `{model}` {can} texts only")))
        };
        match (request, &self.output.1) {
            (InferenceRequest::Embed(texts), Output::Tokens(pooling)) => {
                let read = |output: Value, texts: &[Text]| pooled(output, texts, *pooling);
                let (vectors, tokens) = self.each(&texts, is_cancelled, read)?;
                Ok(InferenceReply::Embeddings(Embeddings { vectors, model, tokens }))
            }
            (InferenceRequest::Embed(texts), Output::Texts) => {
                let read = |output: Value, _: &[Text]| {
                    let mut vectors = rows(output)?;
                    vectors.iter_mut().for_each(|vector| normalize(vector));
                    Ok(vectors)
                };
                let (vectors, tokens) = self.each(&texts, is_cancelled, read)?;
                Ok(InferenceReply::Embeddings(Embeddings { vectors, model, tokens }))
            }
            (InferenceRequest::Classify(texts), Output::Labels(labels)) => {
                let read = |output: Value, _: &[Text]| {
                    Ok(rows(output)?.iter().map(|logits| labels.scores(logits)).collect())
                };
                let (labels, tokens) = self.each(&texts, is_cancelled, read)?;
                Ok(InferenceReply::Classification(Classification { labels, model, tokens }))
            }
            (_, Output::Tokens(_) | Output::Texts) => unsupported("embeds"),
            (_, Output::Labels(_)) => unsupported("classifies"),
        }
    }

    /// Runs `texts` in batches, and converts the outputs with `read`. Returns the results in the order of the texts,
    /// and the total number of tokens.
    fn each<T>(
        &self,
        texts: &[String],
        is_cancelled: &dyn Fn() -> bool,
        read: impl Fn(Value, &[Text]) -> Result<Vec<T>, String>,
    ) -> Result<(Vec<T>, u32), InferenceError> {
        let check_cancelled = || {
            let cancelled = || InferenceError::Failed("the request was cancelled".into());
            if is_cancelled() { Err(cancelled()) } else { Ok(()) }
        };
        let tokens = |(place, text): (usize, &String)| {
            check_cancelled()?;
            Ok((place, self.tokenizer.tokens(place, text)?))
        };
        let mut texts: Vec<Text> =
            texts.iter().enumerate().map(tokens).collect::<Result<_, InferenceError>>()?;
        let tokens = texts.iter().map(|(_, tokens)| tokens.len()).sum::<usize>();
        // Batch texts of similar length, since shorter ones are padded.
        texts.sort_by_key(|(_, tokens)| tokens.len());
        let mut found: Vec<(usize, T)> = Vec::with_capacity(texts.len());
        let mut rest = texts.as_slice();
        while !rest.is_empty() {
            check_cancelled()?;
            let (batch, next) = rest.split_at(batch_size(rest));
            let output = self.run(batch).and_then(|output| read(output, batch));
            let output = output.map_err(|why| {
                InferenceError::Failed(format!("the model `{}`: {why}", self.name))
            })?;
            found.extend(batch.iter().map(|(place, _)| *place).zip(output));
            rest = next;
        }
        found.sort_by_key(|(place, _)| *place);
        let found = found.into_iter().map(|(_, one)| one).collect();
        Ok((found, u32::try_from(tokens).unwrap_or(u32::MAX)))
    }

    /// Runs the graph on one batch.
    fn run(&self, texts: &[Text]) -> Result<Value, String> {
        // The longest text is the last. A text without tokens gets one padding token.
        let width = texts.last().map_or(1, |(_, tokens)| tokens.len().max(1));
        let mut inputs: Vec<(NodeId, ValueOrView<'_>)> = Vec::with_capacity(self.inputs.len());
        for (id, input) in &self.inputs {
            let (of_token, padding): (fn(&i32) -> i32, i32) = match input {
                Input::Token => (|token| *token, self.padding),
                Input::Mask => (|_| 1, 0),
                Input::Segment => (|_| 0, 0),
            };
            let row = |(_, tokens): &Text| -> Vec<i32> {
                let row = tokens.iter().map(of_token).chain(iter::repeat(padding));
                row.take(width).collect()
            };
            let data: Vec<i32> = texts.iter().flat_map(row).collect();
            let value = Value::from_shape([texts.len(), width], data);
            inputs.push((*id, value.map_err(|error| error.to_string())?.into()));
        }
        let options = RunOptions::default().with_thread_pool(Some(Arc::clone(&self.threads)));
        let outputs = self.graph.run(inputs, &[self.output.0], Some(options));
        let output = outputs.map_err(|error| error.to_string())?.pop();
        output.ok_or_else(|| "it produced no output".into())
    }
}

/// The number of `texts` in the next batch. They must be sorted by length.
fn batch_size(texts: &[Text]) -> usize {
    let fits = |(index, (_, tokens)): &(usize, &Text)| {
        (index + 1).saturating_mul(tokens.len()) <= MAX_BATCH_TOKENS
    };
    texts.iter().enumerate().take_while(fits).count().max(1)
}

/// The model's maximum number of tokens per text.
fn most_tokens(config: &Config, tokenizer: &TokenizerConfig) -> usize {
    let by_tokenizer = tokenizer.model_max_length.map(|most| most as usize);
    let known = [config.max_position_embeddings, by_tokenizer].into_iter().flatten().min();
    known.unwrap_or(DEFAULT_MAX_TOKENS).clamp(1, MAX_BATCH_TOKENS)
}

fn inputs(graph: &rten::Model) -> Result<Vec<(NodeId, Input)>, String> {
    let input = |id: &NodeId| {
        let name = graph.node_info(*id).and_then(|node| node.name()).unwrap_or_default();
        match name {
            "input_ids" => Ok((*id, Input::Token)),
            "attention_mask" => Ok((*id, Input::Mask)),
            "token_type_ids" => Ok((*id, Input::Segment)),
            _ => Err(format!(
                "it has the input `{name}`, which this backend does not support for text models"
            )),
        }
    };
    graph.input_ids().iter().map(input).collect()
}

/// Selects the output of the graph to read.
fn output(
    graph: &rten::Model,
    config: Config,
    (folder, pooling): (&Folder, Option<Pooling>),
) -> Result<(NodeId, Output), BackendError> {
    let output_named = |name: &str| {
        let is_it = |id: &&NodeId| graph.node_info(**id).and_then(|node| node.name()) == Some(name);
        graph.output_ids().iter().find(is_it).copied()
    };
    if let Some(logits) = output_named("logits") {
        let are_exclusive = config.problem_type.as_deref() != Some("multi_label_classification");
        let labels = Labels::new(config.id2label.unwrap_or_default(), are_exclusive);
        return Ok((logits, Output::Labels(labels)));
    }
    if let Some(texts) = output_named("sentence_embedding").filter(|_| pooling.is_none()) {
        return Ok((texts, Output::Texts));
    }
    let usual = output_named("last_hidden_state").or_else(|| output_named("token_embeddings"));
    let tokens = usual.ok_or_else(|| {
        BackendError::Unsupported("it has no output `last_hidden_state` or `logits`".into())
    })?;
    let own: PoolingConfig = folder.json_if_there("1_Pooling/config.json")?;
    let own = match (own.pooling_mode_cls_token, own.pooling_mode_mean_tokens) {
        (Some(true), _) => Some(Pooling::Cls),
        (_, Some(false)) => None,
        _ => Some(Pooling::Mean),
    };
    let pooling = pooling.or(own).ok_or_else(|| {
        BackendError::Unsupported(
            "it uses a pooling method that this backend does not support".into(),
        )
    })?;
    Ok((tokens, Output::Tokens(pooling)))
}

/// One row for each text.
fn rows(output: Value) -> Result<Vec<Vec<f32>>, String> {
    let ([_, width], numbers) = output
        .into_shape_vec::<f32, 2>()
        .map_err(|_| "it outputs values per token, not per text")?;
    Ok(numbers.chunks_exact(width.max(1)).map(<[f32]>::to_vec).collect())
}

/// Pools the vectors of each text's tokens into one vector.
fn pooled(output: Value, texts: &[Text], pooling: Pooling) -> Result<Vec<Vec<f32>>, String> {
    let ([_, length, width], numbers) =
        output.into_shape_vec::<f32, 3>().map_err(|error| error.to_string())?;
    let width = width.max(1);
    let vector = |(numbers, (_, tokens)): (&[f32], &Text)| {
        let count = match pooling {
            Pooling::Mean => tokens.len(),
            Pooling::Cls => 1,
        };
        let mut vector = vec![0.0; width];
        for token in numbers.chunks_exact(width).take(count) {
            vector.iter_mut().zip(token).for_each(|(sum, part)| *sum += part);
        }
        // After normalization, the sum equals the mean.
        normalize(&mut vector);
        vector
    };
    let each = numbers.chunks_exact((length * width).max(1));
    Ok(each.zip(texts).map(vector).collect())
}
